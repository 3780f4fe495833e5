"""
What an approver compares with their own login at the bank, derived from an upload's bytes.

A `MemberPreview` is stored for ever with its proposal, so it has nothing that a payer wrote. A `ShownEntry`
has, and is only ever disclosed.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from datetime import date, datetime
from functools import partial
from itertools import count
from operator import itemgetter
from typing import Final

from sqlalchemy import Connection

from banks.iso20022.added.members import EXPORT_LESS, Member, refusing
from banks.iso20022.added.payments import PaymentChange, Payments
from banks.iso20022.added.periods import require_ended_days
from banks.iso20022.added.repeats import Explained, Repeats
from banks.iso20022.formats import answers
from banks.iso20022.formats.amounts import decimal_text
from banks.iso20022.formats.entries import Entry, EntryFormat, Party
from banks.iso20022.formats.messages import MessageKind, Unreadable
from banks.iso20022.profile import Profile
from banks.iso20022.statements import reading_store
from banks.iso20022.statements.decisions import Line, Rules
from banks.iso20022.statements.lines import in_batches, printable
from banks.iso20022.statements.surveys import (
    Survey,
    balance_warning,
    read_statements,
    refuse_imitated_entries,
    survey,
)

# 10 MiB of MT940 can have eight times as many, and all other commands wait for a preview.
MAX_ENTRIES: Final = 50_000
# A camt.054 itemises the batches of a camt.053, and a camt.053 closes the days that camt.054 books.
_COMPLEMENTARY: Final = frozenset({EntryFormat.STATEMENT, EntryFormat.NOTIFICATION})
_MAX_WARNING: Final = 300


@dataclass(frozen=True, slots=True)
class StatementPreview:
    """One statement or page, with amounts in minor units; `is_booked` if entries are booked from it."""

    account: str
    currency: str
    format: EntryFormat
    is_booked: bool
    first_day: date
    last_day: date
    page: int | None
    opening: int | None
    closing: int | None
    credits: int
    credited: int
    debits: int
    debited: int
    warnings: list[str]


@dataclass(frozen=True, slots=True)
class MemberPreview:
    """One file of an upload; `payment_files` are those of ours that a status report is about."""

    file: str
    sha256: str
    kind: MessageKind
    statements: list[StatementPreview] = field(default_factory=list)
    payment_files: list[str] = field(default_factory=list)
    payments: list[PaymentChange] = field(default_factory=list)


@dataclass(frozen=True, slots=True)
class ShownEntry:
    """An entry, or one transaction of it, as it would be booked; `amount` is in signed minor units."""

    file: str
    # Counted through the file. The transactions of a batch share it.
    number: int
    day: date
    amount: int
    currency: str
    kind: str
    name: str = field(repr=False)
    account: str = field(repr=False)
    references: list[str] = field(repr=False)
    text: str = field(repr=False)


class Previewer:
    """Previews the members of one upload, in the order in which the connector will read them."""

    def __init__(self, connection: Connection, profile: Profile, *, added_at: datetime | None = None) -> None:
        """With `added_at`, days that had not ended by then are refused."""
        self._profile = profile
        self._added_at = added_at
        self._payments = Payments(connection, Rules.of(profile))
        self._repeats = Repeats(connection)
        self._keep_alive = partial(reading_store.keep_alive, connection)
        self._surveyed = 0
        self.entries: list[ShownEntry] = []

    def read(self, member: Member) -> MemberPreview:
        """Return a member's preview, and add its entries to `entries`; raise `Refused` if it has none."""
        statements: list[StatementPreview] = []
        payment_files: list[str] = []
        with refusing(member.path):
            if member.kind is MessageKind.STATUS:
                reports = answers.read_status_reports(member.path, self._profile.days.zone)
                payment_files = self._payments.apply(reports)
            else:
                statements = self._read_statements(member)
        return MemberPreview(
            file=member.name,
            sha256=member.sha256,
            kind=member.kind,
            statements=statements,
            payment_files=payment_files,
            payments=self._payments.take_changes(),
        )

    def _read_statements(self, member: Member) -> list[StatementPreview]:
        surveys = survey(member.path, self._profile, self._count_entry, details=True)
        for surveyed in surveys:
            _require_booked_format(surveyed)
        refuse_imitated_entries(surveys)
        if self._added_at is not None:
            statements = [surveyed.statement for surveyed in surveys]
            require_ended_days(member.path, statements, self._added_at, self._profile.days.zone)
        batches = in_batches(read_statements(member.path, self._profile))
        numbers = count(1)
        previews = []
        for surveyed in surveys:
            explained = []
            for entry, lines in self._explain(surveyed, iter(batches.__next__, [])):
                number = next(numbers)
                self.entries += [_show(member, number, entry, line) for line in lines]
                explained.append((entry, lines))
            first_lines: list[Explained] = [(entry, lines[0]) for entry, lines in explained]
            warnings = (self._repeats.find_warning(surveyed, first_lines), _warn_of_netting(explained))
            previews.append(_summarize(surveyed, warnings))
        return previews

    def _count_entry(self) -> None:
        """The survey calls this for each entry, and once for each statement."""
        self._keep_alive()
        self._surveyed += 1
        if self._surveyed > MAX_ENTRIES:
            raise Unreadable(f"brings the upload to more than {MAX_ENTRIES:,} entries: {EXPORT_LESS}")

    def _explain(
        self, surveyed: Survey, batches: Iterator[list[Entry]]
    ) -> Iterator[tuple[Entry, list[Line]]]:
        for entries in batches:
            self._keep_alive()
            yield from zip(entries, self._payments.explain(entries, surveyed), strict=True)


def _require_booked_format(surveyed: Survey) -> None:
    given = surveyed.statement.format
    book_by = surveyed.book_by
    if given is not book_by and {given, book_by} != _COMPLEMENTARY:
        raise Unreadable(
            f"is {given}, and would book nothing, because `book_by` in the bank profile is {book_by}: export"
            f' {book_by}, or if the bank has none, set `book_by = "{given}"` and restart the connector'
        )


def _warn_of_netting(explained: Sequence[tuple[Entry, list[Line]]]) -> str | None:
    """Warn of credits that no total shows: an entry of 1.00 can be a credit of 1,000.00 less charges."""
    netted = []
    for entry, lines in explained:
        credited_minor = sum(line.amount_minor for line in lines if line.is_credit)
        if credited_minor > max(entry.signed_minor, 0):
            netted.append((credited_minor, entry))
    if not netted:
        return None
    credited_minor, entry = max(netted, key=itemgetter(0))
    currency = entry.currency
    return (
        f"entries book more credit than their amount ({len(netted)}, such as"
        f" {decimal_text(entry.signed_minor, currency)} {currency} on {entry.booked_on}, with credits of"
        f" {decimal_text(credited_minor, currency)} {currency}). Reject it unless the bank shows each part"
    )


def _summarize(surveyed: Survey, of_entries: Sequence[str | None]) -> StatementPreview:
    statement = surveyed.statement
    credits_ = [amount_minor for _, amount_minor in surveyed.movements if amount_minor > 0]
    debits = [-amount_minor for _, amount_minor in surveyed.movements if amount_minor < 0]
    warnings = filter(None, (*of_entries, *_find_warnings(surveyed)))
    return StatementPreview(
        account=printable(statement.account),
        currency=printable(statement.currency),
        format=statement.format,
        is_booked=statement.format is surveyed.book_by,
        first_day=surveyed.earliest_day,
        last_day=statement.last_day,
        page=statement.page if statement.is_paged else None,
        opening=statement.opening_minor,
        closing=statement.closing_minor,
        credits=len(credits_),
        credited=sum(credits_),
        debits=len(debits),
        debited=sum(debits),
        warnings=[printable(warning)[-_MAX_WARNING:] for warning in warnings],
    )


def _find_warnings(surveyed: Survey) -> Iterator[str]:
    statement = surveyed.statement
    balances = (statement.opening_minor, statement.closing_minor)
    # A page without balances is warned of too: nothing else shows that no entry was slipped into it.
    if statement.format is not EntryFormat.NOTIFICATION and (
        warning := balance_warning(statement.statement_id, statement.currency, *balances, surveyed.net_minor)
    ):
        yield warning
    yield from surveyed.entry_warnings()


def _show(member: Member, number: int, entry: Entry, line: Line) -> ShownEntry:
    party = line.payer if line.payer.account else _other_party(entry, line)
    return ShownEntry(
        file=member.name,
        number=number,
        day=entry.booked_on,
        amount=line.amount_minor if line.is_credit else -line.amount_minor,
        currency=line.currency,
        kind=line.kind.value,
        name=party.name,
        account=party.account,
        references=[*filter(None, _references(line))],
        text=line.text,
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
