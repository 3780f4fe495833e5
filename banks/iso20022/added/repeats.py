"""
Finds entries that look like booked ones, and that the reader would still book.

The reader tells entries apart by the bank's references, which no online banking shows. So an old export with
altered references would agree with the bank in all that an approver can see, and be booked twice.
"""

from collections import Counter
from collections.abc import Iterable, Sequence
from datetime import date
from typing import Final

from sqlalchemy import Connection

from banks.iso20022.formats.amounts import decimal_text
from banks.iso20022.formats.entries import Entry, EntryFormat
from banks.iso20022.statements import reading_store
from banks.iso20022.statements.continuity import ReadStatement, adjoining
from banks.iso20022.statements.decisions import Line
from banks.iso20022.statements.duplicates import BookedEntries, BookedEntry, identity_of, statement_line
from banks.iso20022.statements.overlaps import with_nearby_days
from banks.iso20022.statements.surveys import Survey

_NAMED_AT_MOST: Final = 3
# What the ids of the upload's own statements begin with.
_OF_UPLOAD: Final = "upload "

# An entry with its first line.
Explained = tuple[Entry, Line]


class Repeats:
    """Compares each statement of an upload with the journal, and with the statements before it."""

    def __init__(self, connection: Connection) -> None:
        self._connection = connection
        # By account: the upload's statements so far, each with its new entries.
        self._earlier: dict[str, list[tuple[ReadStatement, list[BookedEntry]]]] = {}

    def find_warning(self, surveyed: Survey, entries: Sequence[Explained]) -> str | None:
        """Return a warning if the statement lacks booked entries, which it may have in another form."""
        if surveyed.statement.format is not surveyed.book_by or not entries:
            return None
        earlier = self._earlier.setdefault(surveyed.statement.account, [])
        statement = _as_read(surveyed, f"{_OF_UPLOAD}{len(earlier)}")
        booked = self._find_booked(surveyed, statement, earlier)
        new = _remove_repeats(booked, surveyed, entries, statement.statement_id)
        earlier.append((statement, new))
        doubled = Counter(map(_appearance, new)) & Counter(map(_appearance, booked.values()))
        if not doubled:
            return self._warn_of_part(surveyed, booked.values())
        currency = statement.currency
        named = [
            f"{decimal_text(amount_minor, currency)} {currency} on {day}"
            for day, amount_minor in sorted(doubled)[:_NAMED_AT_MOST]
        ]
        return (
            f"it may book entries twice ({doubled.total()}, such as {', '.join(named)}): Holdfast has the"
            " same day and amount under another bank reference. Reject it unless the bank shows both"
        )

    def _warn_of_part(self, surveyed: Survey, lacking: Iterable[BookedEntry]) -> str | None:
        """The reader cannot tell a part of a booked day from a further statement of that day."""
        if surveyed.statement.format is EntryFormat.NOTIFICATION:
            return None
        days = [
            entry.booked_on
            for entry in lacking
            if entry.signed_minor and not entry.statement_id.startswith(_OF_UPLOAD)
        ]
        if not days:
            return None
        return (
            f"it may book entries twice: it lacks some that Holdfast has booked for {min(days)}. Reject it"
            " unless the bank itself has divided that day in this way"
        )

    def _find_booked(
        self,
        surveyed: Survey,
        statement: ReadStatement,
        earlier: Sequence[tuple[ReadStatement, list[BookedEntry]]],
    ) -> dict[str, BookedEntry]:
        """Return the entries of its days by id, except those that balances put before or after it."""
        account = surveyed.statement.account
        is_mt940 = surveyed.statement.format is EntryFormat.MT940
        period = with_nearby_days([statement.first_day, statement.last_day, *surveyed.days])
        # The reader books no day again that it has booked from the other of MT940 and camt.
        stored = [
            reading_store.as_read_statement(row)
            for row in reading_store.find_statements_between(self._connection, account, *period)
            if (row["format"] == EntryFormat.MT940) == is_mt940
        ]
        separate = adjoining(statement, [*stored, *(other for other, _ in earlier)])
        ids = {other.statement_id for other in stored} - separate
        # Entries from notifications have their day in place of a statement's id.
        ids |= {f"{day:%Y%m%d}" for day in surveyed.days}
        booked = reading_store.find_booked_entries(
            self._connection, account, ids, days=surveyed.days, references=None
        )
        for other, entries in earlier:
            if other.statement_id not in separate:
                booked += [entry for entry in entries if entry.booked_on in surveyed.days]
        return {entry.name: entry for entry in booked}


def _remove_repeats(
    booked: dict[str, BookedEntry], surveyed: Survey, entries: Sequence[Explained], statement_id: str
) -> list[BookedEntry]:
    """Remove from `booked` what the reader would recognise among these entries; return the others."""
    seen = Counter[bytes]()
    unnamed: dict[str, Explained] = {}
    for entry, line in entries:
        identity = identity_of(entry, surveyed.number, surveyed.scope(entry.id_day))
        seen[identity] += 1
        name = statement_line(identity, entry.id_day, seen[identity])
        if booked.pop(name, None) is None:
            unnamed[name] = (entry, line)
    # Only the connector can decrypt payers. The approver sees their accounts instead.
    by_reference = BookedEntries(booked.values(), lambda _booked: "")
    new = []
    for name, (entry, line) in unnamed.items():
        if (repeated := by_reference.take(entry)) is not None:
            del booked[repeated.name]
        else:
            new.append(_as_booked(name, statement_id, entry, line))
    return new


def _appearance(entry: BookedEntry) -> tuple[date, int]:
    return entry.booked_on, entry.signed_minor


def _as_read(surveyed: Survey, statement_id: str) -> ReadStatement:
    statement = surveyed.statement
    return ReadStatement(
        statement_id=statement_id,
        currency=statement.currency,
        first_day=statement.first_day,
        last_day=statement.last_day,
        sequence=statement.sequence,
        page=statement.page,
        opening_minor=statement.opening_minor,
        closing_minor=statement.closing_minor,
        entries_minor=surveyed.net_minor,
    )


def _as_booked(name: str, statement_id: str, entry: Entry, line: Line) -> BookedEntry:
    return BookedEntry(
        name=name,
        statement_line=name,
        statement_id=statement_id,
        booked_on=entry.booked_on,
        signed_minor=entry.signed_minor,
        servicer_reference=entry.servicer_reference,
        entry_reference=line.entry_reference,
        transaction_id=line.transaction_id,
        end_to_end_id=line.end_to_end_id,
        bank_reference=line.bank_reference,
        text=line.text,
        payer=None,
    )
