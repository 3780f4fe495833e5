"""Records for its approver what the reader does with one file of an upload. It decides nothing."""

from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Sequence
from datetime import date
from typing import Final

from sqlalchemy import Connection

from banks.amounts import decimal_text
from banks.iso20022.added.preview import (
    Change,
    MemberPreview,
    PaymentChange,
    ShownEntry,
    StatementPreview,
    Totals,
)
from banks.iso20022.formats.answers import NO_REASON
from banks.iso20022.formats.entries import Entry, EntryFormat, Party
from banks.iso20022.payments import store
from banks.iso20022.statements import reading_store
from banks.iso20022.statements.decisions import Line
from banks.iso20022.statements.file_booking import ParsedFile
from banks.iso20022.statements.lines import printable
from banks.iso20022.statements.observing import BookedStatement
from banks.iso20022.statements.payee_checks import find_mismatches
from banks.iso20022.statements.statuses import find_reported_files
from banks.iso20022.statements.surveys import balance_warning

_MAX_WARNING: Final = 300
_NAMED_AT_MOST: Final = 3


class Recorder:
    """Observes the booking of one file; create it before that, and call `finish` after it."""

    def __init__(self, connection: Connection, parsed: ParsedFile) -> None:
        self._connection = connection
        self._preview = MemberPreview(file=parsed.name, sha256=parsed.sha256, kind=parsed.kind)
        self.entries: list[ShownEntry] = []
        # Of the statement that is being read: its new entries by id, and those that book more than they show.
        self._new: dict[str, tuple[date, int]] = {}
        self._netted: list[tuple[int, Entry]] = []
        if parsed.reports:
            self._preview.payment_files = sorted(find_reported_files(connection, parsed.reports))
        self._statuses_before = self._find_statuses()

    def note_entry(self, file: str, name: str, entry: Entry, lines: Collection[Line]) -> None:
        self._show(entry.booked_on, lines, entry)
        if file != self._preview.file:
            self._preview.earlier_lines += len(lines)
            return
        self._new[name] = (entry.booked_on, entry.signed_minor)
        credited_minor = sum(line.amount_minor for line in lines if line.is_credit)
        if credited_minor > max(entry.signed_minor, 0):
            self._netted.append((credited_minor, entry))

    def note_split(self, day: date, lines: Collection[Line]) -> None:
        self._show(day, lines, None)
        self._preview.earlier_lines += len(lines)

    def note_settlement(self, entry: Entry, lines: Collection[Line]) -> None:
        self._show(entry.booked_on, lines, entry)

    def note_statement(self, booked: BookedStatement) -> None:
        surveyed = booked.surveyed
        statement = surveyed.statement
        totals = _total(amount_minor for _, amount_minor in surveyed.movements)
        warnings = [*self._warn_of_doubles(booked), *self._warn_of_netting(), *booked.warnings]
        balances = (statement.opening_minor, statement.closing_minor, surveyed.net_minor)
        # Nothing else shows that no entry was slipped into a page.
        if statement.is_paged and statement.format is not EntryFormat.NOTIFICATION:
            warnings += filter(None, [balance_warning(statement.statement_id, statement.currency, *balances)])
        self._preview.statements.append(
            StatementPreview(
                account=printable(statement.account),
                currency=printable(statement.currency),
                format=statement.format,
                is_booked=statement.format is surveyed.book_by,
                first_day=surveyed.earliest_day,
                last_day=statement.last_day,
                page=statement.page if statement.is_paged else None,
                opening=statement.opening_minor,
                closing=statement.closing_minor,
                credits=totals.credits,
                credited=totals.credited,
                debits=totals.debits,
                debited=totals.debited,
                new=_total(amount_minor for _, amount_minor in self._new.values()),
                warnings=[],
            )
        )
        self.note_warnings(warnings)
        self._new = {}
        self._netted = []

    def note_warnings(self, warnings: Sequence[str]) -> None:
        self._preview.statements[-1].warnings += [printable(warning)[-_MAX_WARNING:] for warning in warnings]

    def finish(self) -> MemberPreview:
        preview = self._preview
        preview.payments += self._status_changes()
        preview.other_accounts = find_mismatches(self._connection, preview.file)
        return preview

    # --- entries and payments ---

    def _show(self, day: date, lines: Collection[Line], entry: Entry | None) -> None:
        number = self.entries[-1].number + 1 if self.entries else 1
        for line in lines:
            party = line.payer if line.payer.account or entry is None else _other_party(entry, line)
            self.entries.append(
                ShownEntry(
                    file=self._preview.file,
                    number=number,
                    day=day,
                    amount=line.amount_minor if line.is_credit else -line.amount_minor,
                    currency=line.currency,
                    kind=line.kind.value,
                    name=party.name,
                    account=party.account,
                    references=[*filter(None, _references(line))],
                    text=line.text,
                )
            )
        self._preview.payments += [_change_of(line) for line in lines if line.settles or line.returns]

    def _find_statuses(self) -> dict[str, store.Row]:
        rows = store.find_reported_payments(self._connection, self._preview.payment_files)
        return {row["end_to_end_id"]: row for row in rows}

    def _status_changes(self) -> Iterator[PaymentChange]:
        for end_to_end_id, after in self._find_statuses().items():
            before = self._statuses_before[end_to_end_id]
            if after["state"] == "rejected" != before["state"]:
                change = Change.FAILS
                reason = after["reason"] or NO_REASON
            elif after["state"] == "pending" and after["hold_reason"] not in (None, before["hold_reason"]):
                change = Change.HOLDS
                reason = after["hold_reason"]
            else:
                continue
            yield PaymentChange(
                change=change,
                end_to_end_id=end_to_end_id,
                amount=after["amount_minor"],
                currency=after["currency"],
                reason=printable(reason),
            )

    # --- what only an approver can check ---

    def _warn_of_doubles(self, booked: BookedStatement) -> Iterator[str]:
        """Warn of new entries on a day whose booked entries the statement lacks, as a part of a day may."""
        surveyed = booked.surveyed
        days = {day for day, _ in self._new.values()} - {*booked.compared_days}
        if not days:
            return
        stored = reading_store.find_booked_entries(
            self._connection, surveyed.statement.account, booked.overlapping, days=days, references=None
        )
        new = Counter(self._new.values())
        amounts_minor = (amount_minor for _, amount_minor in surveyed.movements)
        repeats = Counter(zip(surveyed.movement_days, amounts_minor, strict=True)) - new
        earlier = Counter(
            (entry.booked_on, entry.signed_minor)
            for entry in stored
            if entry.signed_minor and entry.name not in self._new
        )
        lacking = earlier - repeats
        if doubled := new & lacking:
            currency = surveyed.statement.currency
            named = [
                f"{decimal_text(amount_minor, currency)} {currency} on {day}"
                for day, amount_minor in sorted(doubled)[:_NAMED_AT_MOST]
            ]
            yield (
                f"it may book entries twice ({doubled.total()}, such as {', '.join(named)}): Holdfast has the"
                " same day and amount under another bank reference. Reject it unless the bank shows both"
            )
        elif lacking and surveyed.statement.format is not EntryFormat.NOTIFICATION:
            yield (
                f"it may book entries twice: it lacks some that Holdfast has booked for {min(lacking)[0]}."
                " Reject it unless the bank itself has divided that day in this way"
            )

    def _warn_of_netting(self) -> Iterator[str]:
        """Warn of credits that no total shows: an entry of 1.00 can be a credit of 1,000.00 less charges."""
        if not self._netted:
            return
        credited_minor, entry = max(self._netted, key=lambda netted: netted[0])
        currency = entry.currency
        yield (
            f"entries book more credit than their amount ({len(self._netted)}, such as"
            f" {decimal_text(entry.signed_minor, currency)} {currency} on {entry.booked_on}, with credits of"
            f" {decimal_text(credited_minor, currency)} {currency}). Reject it unless the bank shows each"
            " part"
        )


def _total(signed_minor: Iterable[int]) -> Totals:
    amounts_minor = [*signed_minor]
    credits_ = [amount_minor for amount_minor in amounts_minor if amount_minor > 0]
    debits = [-amount_minor for amount_minor in amounts_minor if amount_minor < 0]
    return Totals(credits=len(credits_), credited=sum(credits_), debits=len(debits), debited=sum(debits))


def _change_of(line: Line) -> PaymentChange:
    return PaymentChange(
        change=Change.SETTLES if line.settles else Change.RETURNS,
        end_to_end_id=line.settles or line.returns,
        amount=line.amount_minor,
        currency=line.currency,
        reason="" if line.settles else printable(line.reason),
    )


def _references(line: Line) -> tuple[str, ...]:
    """Return all that decides whose money a line is."""
    ours = line.settles or line.returns
    return (ours, line.bank_reference, *line.other_references, line.collection_account)


def _other_party(entry: Entry, line: Line) -> Party:
    """Return the payer of a credit or the payee of a debit, if exactly one transaction is the line's."""
    details = entry.details
    if len(details) > 1:
        details = tuple(
            detail
            for detail in details
            if detail.end_to_end_id.lower() == line.end_to_end_id.lower()
            and detail.amount_minor == line.amount_minor
        )
    if len(details) != 1:
        return Party()
    return details[0].debtor if line.is_credit else details[0].creditor
