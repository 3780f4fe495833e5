"""Operator commands for the files that the ISO 20022 connector exchanges with a bank."""

from collections.abc import Iterable, Sequence
from datetime import timedelta
from typing import Annotated

from accounting.actions import fields
from accounting.actions.command import Command
from accounting.actions.context import Context
from accounting.actions.fields import Argument, Option
from accounting.actions.form import Form
from accounting.actions.policy import Approval, Policy
from accounting.actions.result import Result, command_line, moment
from accounting.actions.review import Review
from accounting.errors import CommandFailed
from banks.iso20022.calendar_store import find_days_by_hand, find_paying_calendar
from banks.iso20022.payments import completeness_store, file_store
from banks.iso20022.payments.file_store import FilePayment, SentFile
from banks.iso20022.payments.fitting_debits import mark_debits_checked
from banks.iso20022.payments.take_store import find_taken_file
from banks.iso20022.statements import decision_store
from banks.iso20022.transport.upload_stages import Resolution, UploadStage
from holdfast.office.bank.actions import (
    BANK_FILE_DISCARDED,
    BANK_FILE_DISMISSED,
    BANK_FILE_RESOLVED,
    BANK_FILE_RETRIED,
    BANK_FILES_LOST,
    BANK_PAYMENTS_CANCELLED,
)
from holdfast.office.bank.files.gate_checks import check_now
from holdfast.office.bank.files.safeguards import (
    QUIET_DAYS,
    find_obstacle_to_lapse,
    require_no_debit,
    require_statements,
)
from holdfast.office.bank.records import read_missing_files, read_payment_file
from workers.payout.gate.store import find_open_transfers_by_id

FileArgument = Annotated[str, Argument("FILE", "The file name, as `bank files list` shows it.")]


class RetryBankFile(Command):
    """Import a bank file that Holdfast refused again, after you have fixed the file or the bank profile."""

    policy = Policy("bank files retry", Approval.ONE)
    example = "camt053-2026-11-23.xml --why 'ticket 4711'"
    form = Form("Read a refused bank file again")

    file: FileArgument

    def execute(self, context: Context) -> Result:
        if not file_store.retry_bank_file(context.connection, self.file):
            raise CommandFailed(f"{self.file} is not a rejected file: see `holdfast bank files list`")
        context.record(BANK_FILE_RETRIED, self.file)
        return Result(
            {"file": self.file, "state": "retry"}, f"{self.file} will be processed again within seconds"
        )


class DismissBankFile(Command):
    """
    End the to-do item and the alert of a refused bank file that is not needed, or that another has replaced.

    Nothing is booked or deleted, and a missing statement is still reported. `bank files retry` undoes it.
    """

    policy = Policy("bank files dismiss", Approval.ONE)
    example = "camt053-2026-11-23.xml --why 'replaced by a new export'"
    form = Form("Dismiss a refused bank file")

    file: FileArgument

    def execute(self, context: Context) -> Result:
        if not file_store.dismiss_bank_file(context.connection, self.file):
            raise CommandFailed(f"{self.file} is not a refused file: see `holdfast bank files list`")
        context.record(BANK_FILE_DISMISSED, self.file)
        return Result({"file": self.file, "state": "dismissed"}, f"{self.file} is dismissed")


class CancelHeldPayments(Command):
    """
    Mark payments as failed that the bank has accepted or held, and will not make.

    This cancels nothing at the bank, and the money can be withdrawn again. So first get the bank's written
    confirmation that the order is deleted, and can no longer be signed. Stop the bank's client, and delete
    the file from its queue. A payment that the bank holds can be cancelled at once. Any other must wait for
    three business days after its execution day and its hand-over, and for all statements up to yesterday.
    If the bank has paid the rest of the file, `bank files left-out` needs no wait.
    """

    policy = Policy("bank files cancel", Approval.TWO, "failing payments that the bank holds")
    example = "HFNR6JLFHCQEWMJW --payment 27b25d14 --evidence 'the bank, by letter'"
    button = "fail the payments"
    review = Review(records=[read_payment_file])
    form = Form(
        "Fail payments that the bank will not make",
        "This cancels nothing at the bank, and the money can be withdrawn again. First get the bank's written"
        " confirmation that the order is deleted, and can no longer be signed.",
    )

    file: FileArgument
    payment: Annotated[
        tuple[str, ...],
        Option(
            help="A payment's id, as `bank files show` lists it; repeatable. By default, every pending one."
        ),
    ] = ()
    evidence: Annotated[
        fields.Text, Option(help="The bank's evidence, such as a letter or a statement entry.")
    ]

    @property
    def reason_given(self) -> str:
        return self.why or self.evidence

    def execute(self, context: Context) -> Result:
        connection = context.connection
        name = self.file
        file = _lock_file(context, name)
        payments = self._lock_payments(context)
        warnings = [require_no_debit(connection, name, file, payments), _warn_of_downloads(context, name)]
        if accepted := [payment["end_to_end_id"] for payment in payments if payment["hold_reason"] is None]:
            if obstacle := find_obstacle_to_lapse(connection, name, file, context.now):
                raise CommandFailed(f"{accepted[0]} is not a held payment, and {obstacle}")
            if not find_paying_calendar(connection).every_business_day:
                warnings.append(QUIET_DAYS)
        cancelled = sorted(payment["end_to_end_id"] for payment in payments)
        fail_payments(context, name, cancelled, evidence=self.evidence)
        return Result(
            {"file": name, "cancelled": cancelled},
            f"payments cancelled: {len(cancelled)}; they fail now",
            warning=_joined(warnings),
        )

    def _lock_payments(self, context: Context) -> list[FilePayment]:
        show = command_line("bank files show", self.file)
        pending = file_store.lock_pending_payments(context.connection, self.file)
        named = set(self.payment)
        if others := sorted(named - {payment["end_to_end_id"] for payment in pending}):
            raise CommandFailed(
                f"{others[0]} is not a held payment of {self.file}, nor any other pending one; see `{show}`"
            )
        if not pending:
            raise CommandFailed(f"{self.file} has no pending payment; see `{show}`")
        payments = [payment for payment in pending if not named or payment["end_to_end_id"] in named]
        ids = sorted(payment["end_to_end_id"] for payment in payments)
        if any(action["details"]["payments"] != ids for action in context.approved_effect or ()):
            raise CommandFailed(f"the bank has paid or rejected some of {self.file} since this was proposed")
        return payments


def fail_payments(context: Context, file: str, end_to_end_ids: Sequence[str], *, evidence: str) -> None:
    """Cancel locked payments of a file, and have the payout worker return their money now."""
    connection = context.connection
    file_store.cancel_payments(connection, file, end_to_end_ids)
    decision_store.add(connection, file, end_to_end_ids)
    check_now(context.work, find_open_transfers_by_id(connection, end_to_end_ids).values())
    context.record(BANK_PAYMENTS_CANCELLED, file, {"payments": end_to_end_ids, "evidence": evidence})


def _lock_file(context: Context, name: str) -> SentFile:
    file = file_store.lock_sent_file(context.connection, name)
    if file is None:
        raise CommandFailed(f"there is no payment file {name}: see `holdfast bank files list`")
    return file


def _warn_of_downloads(context: Context, name: str) -> str | None:
    taken = find_taken_file(context.connection, name)
    if taken is None:
        return None
    return f"{taken.taken_by} took it: a download or an unsigned order that is not deleted can still be paid"


def _joined(warnings: Iterable[str | None]) -> str | None:
    return "; ".join(filter(None, warnings)) or None


class ResolveBankFile(Command):
    """
    Record whether the bank has a payment file whose outcome is unknown.

    If the bank has the file, or gets it later, `resend` or `cancel` can pay its payments twice. So first stop
    the bank's client, and delete the file from the client's own queue, or from the SFTP server's folder. Then
    ask the bank by the file's id, and by its amount and day, because some programs replace the id. The
    connector itself takes the file out of a local folder `out`. The command also takes a file that the bank
    has not answered for a day, and at once a file that an operator took. For that one, first delete every
    download, and the unsigned order at the bank. If its execution day has passed, `resend` gives it a fresh
    one, and needs all statements up to yesterday.
    """

    policy = Policy("bank files resolve", Approval.TWO, "resolving a payment file")
    example = "HFNR6JLFHCQEWMJW --outcome resend --evidence 'the bank, by letter'"
    button = "resolve the file"
    review = Review(records=[read_payment_file])
    # `_require_unpaid` refuses a file that has left `out`, unless the bank has confirmed that it has it.
    may_change = frozenset({"waits_in_out"})
    form = Form(
        "Resolve a payment file",
        "If the bank has the file, or gets it later, resending or cancelling can pay twice. First delete it"
        " from the queue of the bank's client, or from the SFTP server's folder. If an operator took it,"
        " delete every download, and the unsigned order at the bank. Then ask the bank by the file's id, and"
        " by its amount and day.",
    )

    file: FileArgument
    outcome: Annotated[
        Resolution,
        Option(
            help="received: the bank has the file. resend: it does not; upload it again with the same id,"
            " or offer it to the next take. cancel: it does not; fail the payments."
        ),
    ]
    evidence: Annotated[fields.Text, Option(help="The bank's evidence, such as a letter or a ticket number.")]

    @property
    def reason_given(self) -> str:
        return self.why or self.evidence

    def execute(self, context: Context) -> Result:
        file = self.file
        outcome = self.outcome
        found = file_store.lock_unresolved_file(context.connection, file)
        if found is None:
            raise CommandFailed(
                f"{file} is not a payment file that is unknown, or unanswered for a day;"
                " see `holdfast bank files list`"
            )
        approved_steps = {action["details"].get("step") for action in context.approved_effect or ()}
        if approved_steps - {found.upload_step}:
            raise CommandFailed(
                f"{file} has been sent or resolved since this was proposed: ask the bank again"
            )
        if outcome is Resolution.RECEIVED and found.upload_stage != UploadStage.UNKNOWN:
            raise CommandFailed(
                f"{file} is already recorded as submitted; ask the bank for its status report"
            )
        if outcome is Resolution.RESEND and not found.may_resend:
            raise CommandFailed(
                f"{file} has no record of its upload, so it is never uploaded again; use `--outcome cancel`"
            )
        sent = _lock_file(context, file)
        warnings = [None if outcome is Resolution.RECEIVED else self._require_unpaid(context, sent)]
        days = find_days_by_hand(context.connection)
        is_late = days is not None and days.has_passed(sent.execution_day, context.now)
        renews_day = is_late and outcome is Resolution.RESEND
        if renews_day:
            # A bank that compares whole files no longer sees the duplicate.
            warnings.append(require_statements(context.connection, file, sent, context.now))
        file_store.resolve_file(
            context.connection, file, outcome, waits_in_out=sent.is_in_out, renews_day=renews_day
        )
        details = {
            "outcome": outcome.value,
            "payments": found.payments,
            "amount": found.amount_minor or 0,
            "currency": found.currency,
            "step": found.upload_step,
            "waits_in_out": sent.is_in_out,
            "evidence": self.evidence,
        }
        context.record(BANK_FILE_RESOLVED, file, details | ({"fresh_day": True} if renews_day else {}))
        effect = self._describe_effect(sent, is_by_hand=days is not None, renews_day=renews_day)
        return Result({"file": file, "outcome": outcome.value}, f"{file} {effect}", warning=_joined(warnings))

    def _describe_effect(self, sent: SentFile, *, is_by_hand: bool, renews_day: bool) -> str:
        outcome = self.outcome
        effect = {
            Resolution.RECEIVED: "counts as submitted",
            Resolution.RESEND: "will be uploaded again with the same id",
            Resolution.CANCEL: "will be cancelled; its payments fail at the next status check",
        }[outcome]
        if renews_day:
            effect = "goes to the next take, with the same id and a fresh execution day"
        elif outcome is Resolution.RESEND and is_by_hand:
            effect = "goes to the next take, unchanged"
        if sent.is_in_out and outcome is not Resolution.RECEIVED:
            show = command_line("bank files show", self.file)
            effect += f". If the bank's client takes it first, nothing changes: see `{show}`"
        return effect

    def _require_unpaid(self, context: Context, file: SentFile) -> str | None:
        """Refuse if the bank may have got or paid the file since operators asked it; return any warning."""
        name = self.file
        was_in_out = any(action["details"].get("waits_in_out") for action in context.approved_effect or ())
        if was_in_out and not file.is_in_out:
            raise CommandFailed(
                f"{name} has left the folder `out` since this was proposed, so the bank may have it now:"
                " ask the bank again"
            )
        payments = file_store.lock_pending_payments(context.connection, name)
        mark_debits_checked(context.connection, name)
        warnings = [require_no_debit(context.connection, name, file, payments)]
        warnings.append(_warn_of_downloads(context, name))
        if file.left_out_at is not None and context.now - file.left_out_at < timedelta(days=1):
            warnings.append(
                f"{name} left the folder `out` only at {moment(file.left_out_at)} UTC, and may still be on"
                " its way: an earlier answer of the bank does not count"
            )
        return _joined(warnings)


class DiscardBankFile(Command):
    """
    Give up a payment file that a stop caught before its upload.

    The file is never sent. Its stopped payments wait or are cancelled, and the others go into a new file.
    """

    policy = Policy("bank files discard", Approval.TWO, "discarding a payment file")
    example = "HFNR6JLFHCQEWMJW --why 'ticket 4711'"
    button = "discard the file"
    review = Review(records=[read_payment_file])
    form = Form("Discard a payment file that a stop holds")

    file: FileArgument

    def execute(self, context: Context) -> Result:
        if completeness_store.find_unproven_losses(context.connection):
            raise CommandFailed(
                f"the bank may have {self.file}: payments are in doubt after a data loss;"
                " see `holdfast recover report`"
            )
        totals = file_store.discard_stopped_file(context.connection, self.file)
        if totals is None:
            raise CommandFailed(
                f"no stop holds a payment file {self.file}, or it is being discarded:"
                " see `holdfast bank files list`"
            )
        # A file that operators had sent again may have been paid after all.
        payments = file_store.lock_pending_payments(context.connection, self.file)
        warning = require_no_debit(context.connection, self.file, _lock_file(context, self.file), payments)
        context.record(BANK_FILE_DISCARDED, self.file, totals)
        return Result(
            {"file": self.file, "payments": totals["payments"]},
            f"{self.file} will be discarded; those of its payments that may leave go into a new file",
            warning=warning,
        )


class DeclareFilesLost(Command):
    """
    Let the bank connector start although archived payment files are missing.

    The connector uses the files in its `kept` folder to avoid paying twice. Restore that folder first if you
    can: a payment recorded only in a lost file may be paid again.
    """

    policy = Policy("bank files lost", Approval.TWO, "declaring payment files lost")
    example = "--why 'ticket 4711'"
    button = "declare the files lost"
    review = Review(records=[read_missing_files])

    def execute(self, context: Context) -> Result:
        lost = file_store.give_up_bank_files(context.connection)
        if not lost:
            raise CommandFailed("no payment file is missing")
        context.record(BANK_FILES_LOST, lost[0], {"files": lost})
        return Result({"lost": lost}, f"{len(lost)} payment files are marked as lost; restart the connector")
