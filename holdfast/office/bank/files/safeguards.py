"""What must be true before operators fail a file's payments, or have them sent again."""

from collections.abc import Collection, Sequence
from datetime import UTC, date, datetime, timedelta
from typing import Final

from sqlalchemy import Connection

from accounting.actions.result import command_line
from accounting.amounts import money
from accounting.errors import CommandFailed, NotYet
from banks.iso20022.calendar_store import find_days_by_hand, find_paying_calendar
from banks.iso20022.payments.file_store import FilePayment, SentFile
from banks.iso20022.payments.fitting_debits import FittingFile, UnexplainedDebit, find_fitting_files
from banks.iso20022.payments.lapsing import WAITING_BUSINESS_DAYS, first_day_to_cancel
from banks.iso20022.statements.coverage import find_missing_statement
from banks.iso20022.statements.decision_store import find_waiting_assignments
from holdfast.office.bank.files.awaited_store import find_awaited_statements
from workers.banking.debit_store import find_debits_of_account
from workers.banking.gap_store import find_last_known_day

QUIET_DAYS: Final = "this bank has no statement on a quiet day: check that you have its newest"


def require_no_debit(
    connection: Connection,
    name: str,
    file: SentFile,
    payments: Sequence[FilePayment],
    *,
    explained: Collection[str] = (),
) -> str | None:
    """
    Refuse while an unexplained debit fits these pending payments; return a warning about any other.

    The caller assigns the `explained` debits to the file's other payments.

    Raises:
        CommandFailed: the bank may have paid them under other ids.
        NotYet: an added statement that is not booked yet may have their debit.
    """
    if any(waiting["message_id"] == name for waiting in find_waiting_assignments(connection)):
        raise CommandFailed(f"a debit is being assigned to {name}: wait until the connector has done that")
    if not file.may_have_left:
        return None
    # Before the debits, so that a statement which is read meanwhile is seen as one or the other.
    if statements := find_awaited_statements(connection):
        waiting = "; ".join(statement.next_step for statement in statements)
        raise NotYet(f"a statement that is not booked yet may show {name} as paid: {waiting}")
    # A day earlier, for a bank in another time zone.
    since = file.first_day - timedelta(days=1)
    debits = find_debits_of_account(connection, file.account, since=since)
    debits = [
        debit for debit in debits if debit.currency == file.currency and debit.statement_line not in explained
    ]
    _require_no_other_amount(debits, payments)
    fitting = find_fitting_files(connection, debits, with_ended=False)
    total_minor = sum(payment["amount"] for payment in payments)
    for debit in debits:
        fits = (_covers(fit, payments) for fit in fitting[debit.statement_line] if fit.file == name)
        if debit.amount_minor == total_minor or any(fits):
            raise CommandFailed(
                f"the debit {debit.statement_line} of {money(debit.amount_minor, debit.currency)} on"
                f" {debit.day} may have paid these payments of {name}. Ask the bank what it paid, and then"
                f" assign it with `{command_line('suspense match-file')}`, or book it as something else. If"
                f" the signer left out some payments, use `{command_line('bank files left-out')}`"
            )
    if later := [debit for debit in debits if debit.day >= since]:
        return (
            f"unexplained debits on this account since the file was written: {len(later)}. They may have paid"
            " some of its payments; see `holdfast suspense list --kind debit`"
        )
    return None


def _require_no_other_amount(debits: Sequence[UnexplainedDebit], payments: Sequence[FilePayment]) -> None:
    """Refuse while a debit has the id of one of these payments, which it has not settled."""
    amounts_minor = {payment["end_to_end_id"]: payment["amount"] for payment in payments}
    for debit in debits:
        if amount_minor := amounts_minor.get(debit.end_to_end_id or ""):
            raise CommandFailed(
                f"the debit {debit.statement_line} of {money(debit.amount_minor, debit.currency)} has the id"
                f" of payment {debit.end_to_end_id} of {money(amount_minor, debit.currency)}, so its payee"
                " could be paid twice. Ask the bank what it paid, and"
                ' see "A debit has another amount" in the runbook'
            )


def _covers(fit: FittingFile, payments: Sequence[FilePayment]) -> bool:
    if fit.state != "pending":
        return False
    if fit.is_named_part or not fit.single_payments:
        return True
    return any(payment["amount"] == fit.amount for payment in payments)


def require_statements(connection: Connection, name: str, file: SentFile, now: datetime) -> str | None:
    """
    Refuse while a statement is missing that may have a file's debit; return a warning if that is not known.

    Raises:
        NotYet: a statement is missing, from the file's first day up to yesterday.
    """
    calendar = find_paying_calendar(connection)
    # The bank's yesterday, where its time zone is known.
    by_hand = find_days_by_hand(connection)
    today = now.astimezone((by_hand or calendar.days).zone).date()
    if missing := find_missing_statement(
        connection, file.account, calendar, since=file.first_day, today=today
    ):
        raise NotYet(f"the bank may have paid {name}: {missing}. Add that statement first")
    if calendar.every_business_day:
        return None
    if by_hand is None:
        return QUIET_DAYS
    known_day = max(
        find_last_known_day(connection, file.account) or date.min, file.first_day - timedelta(days=1)
    )
    if unknown_day := next(by_hand.business_days(known_day, today), None):
        raise NotYet(
            f"the bank may have paid {name} on {unknown_day}. Add that statement first, or confirm that the"
            f" account had no entries, on the to-do list or with `{command_line('bank account quiet')}`"
        )
    return None


def find_obstacle_to_lapse(connection: Connection, name: str, file: SentFile, now: datetime) -> str | None:
    """Return why the bank may still pay an accepted file, or may have paid it unseen; None if it cannot."""
    if file.handed_over_at is None:
        show = command_line("bank files show", name)
        return f"the upload of {name} is not complete, or its outcome is unknown: see `{show}`"
    if file.is_in_out:
        return (
            f"{name} is still in the folder `out`, from which the bank's client can send it. If the bank has"
            " not answered it, use `holdfast bank files resolve`; otherwise stop the client and delete the"
            " file there"
        )
    calendar = find_paying_calendar(connection)
    today = now.astimezone(UTC).date()
    handed_over_on = file.handed_over_at.astimezone(UTC).date()
    first_day = first_day_to_cancel(
        calendar.days, execution_day=file.execution_day, handed_over_on=handed_over_on
    )
    if today < first_day:
        return (
            f"the bank may still pay it. It can be cancelled from {first_day}, once {WAITING_BUSINESS_DAYS}"
            " business days have passed since both its execution day and its hand-over"
        )
    since = min(file.first_day, handed_over_on)
    missing = find_missing_statement(connection, file.account, calendar, since=since, today=today)
    return missing and f"the bank may have paid it: {missing}. Get that statement first"
