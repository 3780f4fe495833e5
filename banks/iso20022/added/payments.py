"""Finds what an upload would do to Holdfast's payments, by the reader's own rules and without writing."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from datetime import datetime
from enum import StrEnum

from sqlalchemy import Connection

from banks.iso20022.formats import answers
from banks.iso20022.formats.answers import NO_REASON, PaymentOutcome, SentPayment, Status, StatusReport
from banks.iso20022.formats.entries import Entry
from banks.iso20022.payments import store
from banks.iso20022.statements import reading_store
from banks.iso20022.statements.decisions import Known, Line, OurTransfer, Rules, explain, known_after
from banks.iso20022.statements.lines import find_known_of, printable
from banks.iso20022.statements.statuses import find_reported_files
from banks.iso20022.statements.surveys import Survey


class Change(StrEnum):
    """What a file does to a payment."""

    SETTLES = "settles"
    # The bank has refused it, so its money can be withdrawn again.
    FAILS = "fails"
    # The money has come back, and can be withdrawn again.
    RETURNS = "returns"
    # The bank holds it, so operators may cancel it.
    HOLDS = "holds"


@dataclass(frozen=True, slots=True)
class PaymentChange:
    """A change of one payment; `amount` is in minor units, and `reason` is the bank's code."""

    change: Change
    end_to_end_id: str
    amount: int
    currency: str
    reason: str = ""


class Payments:
    """The journal's payments as the members read so far would leave them."""

    def __init__(self, connection: Connection, rules: Rules) -> None:
        self._connection = connection
        self._rules = rules
        self._changed: dict[str, OurTransfer] = {}
        # By status reports alone, because the reader may refuse a statement or take its debit for a repeat.
        self._statuses: dict[str, SentPayment] = {}
        self._changes: list[PaymentChange] = []

    def take_changes(self) -> list[PaymentChange]:
        """Return the changes since the last call."""
        changes = self._changes
        self._changes = []
        return changes

    def explain(self, entries: Sequence[Entry], surveyed: Survey) -> Iterator[list[Line]]:
        """Yield the lines of each booked entry, and note the payments that they settle or return."""
        known = self._as_changed(find_known_of(self._connection, entries, surveyed.statement.account))
        for entry in entries:
            lines = explain(entry, surveyed.number, known, self._rules)
            self._changes += [_change_of(line) for line in lines if line.settles or line.returns]
            # An entry of another format is reported again by the one that is booked.
            if surveyed.statement.format is surveyed.book_by:
                known = known_after(known, {f"{entry.line}.{at}": line for at, line in enumerate(lines)})
                self._remember(known, {line.settles or line.returns for line in lines} - {""})
            yield lines

    def apply(self, reports: Sequence[StatusReport]) -> list[str]:
        """Note the payments that status reports fail or hold; return our files that they are about."""
        files = reading_store.find_files(self._connection, find_reported_files(self._connection, reports))
        for message_id in files:
            for row in store.find_statuses(self._connection, message_id):
                self._statuses.setdefault(row["end_to_end_id"], SentPayment(**row))
        for report in (part for whole in reports for part in answers.by_file(whole, files)):
            of_file = {transfer.end_to_end_id: transfer for transfer in files.get(report.message_id, ())}
            for name, status in answers.payment_statuses(report, of_file).items():
                self._apply_status(self._changed.get(name, of_file[name]), status, report.created_at)
        return sorted(files)

    def _apply_status(self, transfer: OurTransfer, status: Status, reported_at: datetime | None) -> None:
        name = transfer.end_to_end_id
        sent = self._statuses[name]
        is_refused = status.outcome is PaymentOutcome.REJECTED
        is_held = status.outcome is PaymentOutcome.HELD
        if sent.state != "pending":
            return
        if not (is_refused or answers.supersedes(status, reported_at, sent)):
            return
        if not (transfer.is_debited or transfer.returned_minor):
            self._changed[name] = replace(transfer, is_refused=is_refused, is_held=is_held)
        self._statuses[name] = replace(
            sent,
            state="rejected" if is_refused else sent.state,
            bank_status=status.code,
            bank_status_at=reported_at or sent.bank_status_at,
            hold_reason=status.hold_reason,
        )
        if is_refused or is_held:
            self._changes.append(
                PaymentChange(
                    change=Change.FAILS if is_refused else Change.HOLDS,
                    end_to_end_id=name,
                    amount=transfer.amount_minor,
                    currency=transfer.currency,
                    reason=printable(status.reason or (NO_REASON if is_refused else status.code)),
                )
            )

    def _as_changed(self, known: Known) -> Known:
        def current(transfer: OurTransfer) -> OurTransfer:
            return self._changed.get(transfer.end_to_end_id, transfer)

        return replace(
            known,
            transfers={name: current(transfer) for name, transfer in known.transfers.items()},
            files={name: [*map(current, transfers)] for name, transfers in known.files.items()},
        )

    def _remember(self, known: Known, end_to_end_ids: set[str]) -> None:
        self._changed |= {name: known.transfers[name] for name in end_to_end_ids if name in known.transfers}
        if of_batch := end_to_end_ids - known.transfers.keys():
            for transfers in known.files.values():
                self._changed |= {
                    transfer.end_to_end_id: transfer
                    for transfer in transfers
                    if transfer.end_to_end_id in of_batch
                }


def _change_of(line: Line) -> PaymentChange:
    return PaymentChange(
        change=Change.SETTLES if line.settles else Change.RETURNS,
        end_to_end_id=line.settles or line.returns,
        amount=line.amount_minor,
        currency=line.currency,
        reason="" if line.settles else printable(line.reason),
    )
