"""What must be true before operators fail a file's payments, or have them sent again."""

from collections.abc import Sequence
from datetime import UTC, datetime, timedelta

from sqlalchemy import Connection

from accounting.actions.result import command_line
from accounting.amounts import money
from accounting.errors import CommandFailed, NotYet
from banks.iso20022.calendar_store import find_paying_calendar
from banks.iso20022.payments.file_store import FilePayment, SentFile
from banks.iso20022.payments.fitting_debits import FittingFile, find_fitting_files
from banks.iso20022.payments.lapsing import WAITING_BUSINESS_DAYS, first_day_to_cancel
from banks.iso20022.statements.coverage import find_missing_statement
from banks.iso20022.statements.decision_store import find_waiting_assignments
from workers.shops.bank_files.awaited_store import find_awaited_statements
from workers.shops.bank_files.debit_store import find_debits_of_account


def require_no_debit(
    connection: Connection, name: str, file: SentFile, payments: Sequence[FilePayment]
) -> str | None:
    """
    Refuse while an unexplained debit fits these pending payments; return a warning about any other.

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
    since = min(file.created_at.astimezone(UTC).date(), file.execution_day) - timedelta(days=1)
    debits = find_debits_of_account(connection, file.account, since=since)
    debits = [debit for debit in debits if debit.currency == file.currency]
    fitting = find_fitting_files(connection, debits, with_ended=False)
    total_minor = sum(payment["amount"] for payment in payments)
    for debit in debits:
        fits = (_covers(fit, payments) for fit in fitting[debit.statement_line] if fit.file == name)
        if debit.amount_minor == total_minor or any(fits):
            raise CommandFailed(
                f"the debit {debit.statement_line} of {money(debit.amount_minor, debit.currency)} on"
                f" {debit.day} may have paid these payments of {name}. Ask the bank what it paid, and then"
                f" assign it with `{command_line('suspense match-file')}`, or book it as something else"
            )
    if later := [debit for debit in debits if debit.day >= since]:
        return (
            f"unexplained debits on this account since the file was written: {len(later)}. They may have paid"
            " some of its payments; see `holdfast suspense list --kind debit`"
        )
    return None


def _covers(fit: FittingFile, payments: Sequence[FilePayment]) -> bool:
    if fit.state != "pending":
        return False
    return not fit.single_payments or any(payment["amount"] == fit.amount for payment in payments)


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
    since = min(file.execution_day, handed_over_on, file.created_at.astimezone(UTC).date())
    missing = find_missing_statement(connection, file.account, calendar, since=since, today=today)
    return missing and f"the bank may have paid it: {missing}. Get that statement first"
