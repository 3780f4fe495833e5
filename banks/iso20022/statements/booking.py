"""
Books the statements of a file: skips entries that were booked before, and closes each statement.

An account's entries are published from one format only; the others update the status of our transfers, and
camt.054 supplies the transactions of batches. The same entry appears in several formats, and matching them
by guesswork could book money twice.
"""

import json
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import date, timedelta
from functools import partial
from itertools import groupby
from pathlib import Path

import structlog
from sqlalchemy import Connection

from banks.iso20022.formats.entries import Entry, EntryFormat, Statement
from banks.iso20022.formats.messages import Unreadable
from banks.iso20022.formats.references import ReferenceFinder
from banks.iso20022.payments import store
from banks.iso20022.profile import Profile
from banks.iso20022.statements import reading_store
from banks.iso20022.statements.added_names import is_added
from banks.iso20022.statements.continuity import ReadStatement, adjoining, complete_statements
from banks.iso20022.statements.contradictions import Export, lacks_booked_entries
from banks.iso20022.statements.day_comparison import ComparedDays, DayComparison
from banks.iso20022.statements.decisions import Rules
from banks.iso20022.statements.duplicates import (
    BookedAmount,
    BookedEntries,
    BookedEntry,
    EntryContent,
    has_bank_id,
    identity_of,
    references_of,
    statement_line,
)
from banks.iso20022.statements.lines import (
    BATCH,
    FIRST_LINES,
    MAX_ID,
    LineWriter,
    in_batches,
    printable,
    version_id,
)
from banks.iso20022.statements.observing import BookedStatement, Observer
from banks.iso20022.statements.overlaps import Overlaps, Tally, with_nearby_days
from banks.iso20022.statements.periods import GapPart, Part, Period, divide, part_of_new_entry, part_of_repeat
from banks.iso20022.statements.reading_store import payer_context
from banks.iso20022.statements.releases import EarlierFiles, read_order
from banks.iso20022.statements.repeat_check import MayRepeat, RepeatCheck
from banks.iso20022.statements.repeats import Doubt
from banks.iso20022.statements.statement_files import ReadAhead, StatementFile
from banks.iso20022.statements.surveys import (
    Survey,
    balance_warning,
    read_statements,
    refuse_imitated_entries,
    survey,
)
from banks.iso20022.statements.whole_days import is_end_of_day
from infra.crypto.encryption import DecryptionFailed, Vault

log = structlog.get_logger(__name__)

_SHOWN_WARNINGS = 5


@dataclass(frozen=True, slots=True)
class FileOutcome:
    """What an incoming file contained, in the columns of `connector.received_files`."""

    statements: int
    entries: int
    sentence: str


@dataclass(slots=True)
class _Summary:
    """The result of reading a file, for `bank files`."""

    lines: int = 0
    is_booked: bool = False
    notes: list[str] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)

    def describe(self, entries: int) -> str:
        parts = [f"{self.lines} lines booked from {entries} entries"] if self.is_booked else []
        parts += [*dict.fromkeys(self.notes)][:_SHOWN_WARNINGS]
        parts += [f"warning: {warning}" for warning in self.warnings[:_SHOWN_WARNINGS]]
        if more := len(self.warnings[_SHOWN_WARNINGS:]):
            parts.append(f"{more} more warnings are in the log")
        return "; ".join(parts)


class StatementBook:
    """Books statements in the caller's transaction."""

    def __init__(self, profile: Profile, vault: Vault, *, dry_run_folder: Path | None = None) -> None:
        """A dry run writes no file, and has the files that it has read so far in `dry_run_folder`."""
        terms = profile.statements
        self._profile = profile
        self._vault = vault
        self._rules = Rules.of(profile)
        self._earlier = EarlierFiles(profile.folders, keeps_notes=dry_run_folder is None)
        self._dry_run_folder = dry_run_folder
        self._exact_references = ReferenceFinder(terms.references, is_exact=True)

    def book(
        self,
        connection: Connection,
        statements: StatementFile,
        file: str,
        *,
        rules: Rules,
        sha256: str,
        observer: Observer | None = None,
    ) -> FileOutcome:
        """Book a camt or MT940 file; return a summary for `bank files`.

        A file that operators have added has passed through their hands, and must agree with what is booked.
        """
        surveys = _as_first_read(statements.surveys, rules)
        if not rules.as_release_0_11:
            refuse_imitated_entries(surveys, as_release_0_12=rules.as_release_0_12)
        overlaps = Overlaps(connection, self._profile, file)
        if not rules.as_release_0_3:
            overlaps.compare(surveys)
        summary = _Summary(notes=overlaps.notes, warnings=overlaps.warnings)
        batches = in_batches(statements.read())
        ahead = ReadAhead(statements, partial(reading_store.keep_alive, connection))
        for position, surveyed in enumerate(surveys):
            tally = overlaps.tallies[file].get(position)
            reading = _Reading(
                connection=connection,
                vault=self._vault,
                kept=self._profile.folders.kept,
                rules=rules,
                surveyed=surveyed,
                file=file,
                summary=summary,
                tally=tally,
                read_ahead=None if rules.as_release_0_12 else partial(ahead.entries_of, position),
                observer=observer,
            )
            warned = len(summary.warnings)
            reading.read(iter(batches.__next__, []))
            if tally is not None and reading.compared.booked:
                overlaps.overrule(tally, reading.compared.days, reading.compared.new)
            if is_added(file, sha256):
                reading.refuse_contradiction()
            if not rules.as_release_0_13:
                self._refuse_repeats(reading, sha256)
            summary.lines += reading.writer.lines
            if observer is not None:
                observer.note_statement(reading.describe(summary.warnings[warned:]))
        self._finish(connection, overlaps, summary, rules, observer)
        entries = sum(surveyed.entries for surveyed in surveys)
        return FileOutcome(statements=len(surveys), entries=entries, sentence=summary.describe(entries))

    def _refuse_repeats(self, reading: _Reading, sha256: str) -> None:
        """Refuse a statement that may repeat booked entries, unless that is decided already."""
        try:
            reading.check_repeats()
        except MayRepeat as refusal:
            # After a restore it must give its lines again, although operators' approval may be lost.
            if reading.file in read_order(self._profile.folders):
                return
            if refusal.doubt is Doubt.ALL:
                raise
            # The proposal of an added file has warned its approver of these entries.
            is_approved = is_added(reading.file, sha256) and reading.surveyed.has_no_balance
            if not (is_approved or reading_store.is_to_be_read_anyway(reading.connection, sha256)):
                raise

    def _finish(
        self,
        connection: Connection,
        overlaps: Overlaps,
        summary: _Summary,
        rules: Rules,
        observer: Observer | None,
    ) -> None:
        """Book what a file's statements prove or complete of earlier files, and log its warnings."""
        warned = len(summary.warnings)
        for earlier, tallies in overlaps.proven.items():
            self._book_proven(connection, earlier, tallies, summary, rules, observer=observer)
        overlaps.save()
        _complete_paged_statements(connection, summary)
        if observer is not None:
            observer.note_warnings(summary.warnings[warned:])
        for warning in summary.warnings:
            log.warning("bank_statement_warning", file=overlaps.file, sentence=warning)

    def rules_of(self, connection: Connection, path: Path, file: str) -> Rules:
        """Return the rules by which a file was first read, or is to be."""
        releases = self._earlier.find_releases(connection, path, file)
        return replace(
            self._rules,
            references=self._exact_references if "0.4" in releases else self._rules.references,
            as_release_0_2="0.2" in releases,
            as_release_0_3="0.3" in releases,
            adds_quoted="0.5" not in releases,
            as_release_0_6="0.6" in releases,
            as_release_0_7="0.7" in releases,
            as_release_0_11="0.11" in releases,
            as_release_0_12="0.12" in releases,
            as_release_0_13="0.13" in releases,
        )

    def _book_proven(
        self,
        connection: Connection,
        file: str,
        tallies: Mapping[int, Tally],
        summary: _Summary,
        rules: Rules,
        *,
        observer: Observer | None,
    ) -> None:
        """Book the entries of an earlier file that were taken for repeats, and are now proven not to be."""
        path = self._profile.folders.done / file
        if self._dry_run_folder is not None and (self._dry_run_folder / file).exists():
            path = self._dry_run_folder / file
        keep_alive = partial(reading_store.keep_alive, connection)
        try:
            its_rules = self.rules_of(connection, path, file)
            is_old = its_rules.as_release_0_12
            surveys = _as_first_read(
                survey(path, self._profile, keep_alive, as_release_0_12=is_old), its_rules
            )
        except FileNotFoundError, Unreadable:
            surveys = []
        if any(
            surveys[position].movements != tally.extract.entries if surveys[position:] else True
            for position, tally in tallies.items()
        ):
            summary.warnings.append(
                f"{file} has entries that are not booked yet, but can't be read from the folder done:"
                " deliver a statement of its days again"
            )
            return
        batches = in_batches(read_statements(path, self._profile, as_release_0_12=is_old))
        lines = 0
        for position, surveyed in enumerate(surveys):
            if position not in tallies:
                for _ in iter(batches.__next__, []):
                    keep_alive()
                continue
            reading = _Reading(
                connection=connection,
                vault=self._vault,
                kept=self._profile.folders.kept,
                rules=rules,
                surveyed=surveyed,
                file=file,
                summary=_Summary(),
                tally=tallies[position],
                observer=observer,
            )
            reading.read(iter(batches.__next__, []))
            lines += reading.writer.lines
        summary.notes.append(f"{lines} lines booked from {file}, which this file shows to be no repeats")


@dataclass(slots=True)
class _Reading:
    """The state of booking one statement, report or notification; amounts are minor units."""

    connection: Connection
    vault: Vault
    kept: Path
    rules: Rules
    surveyed: Survey
    file: str
    writer: LineWriter = field(init=False)
    summary: _Summary
    # Decides about the entries without a bank id; None where they are identified by their line id alone.
    tally: Tally | None
    # Reads its entries a second time; None where days are not compared by amount.
    read_ahead: Callable[[], Iterable[Entry]] | None = None
    observer: Observer | None = None
    comparison: DayComparison | None = None
    compared: ComparedDays = field(default_factory=ComparedDays)
    # The ids of the booked entries of the compared days, and the gaps that those days' new entries fill.
    compared_names: set[str] = field(default_factory=set)
    gaps: dict[date, list[GapPart]] = field(default_factory=dict)
    # If a statement is read again with more entries, the new entries get their own statement id.
    stored_id: str = ""
    before: store.Row | None = None
    nearby: Sequence[store.Row] = ()
    # This page's row, if the file is read a second time while the page waits for others.
    waiting_page: store.Row | None = None
    # The account's statements of the nearby days: those that may share entries with this one, those that
    # cannot according to the balances, and this statement's other pages.
    overlapping: set[str] = field(default_factory=set)
    separate: set[str] = field(default_factory=set)
    other_pages: set[str] = field(default_factory=set)
    booked: BookedEntries | None = None
    # The statement's days, divided where stored statements overlap them. Each part may become a statement.
    parts: list[Part] = field(default_factory=list)
    # The number of entries read so far; of those, the repeats found by counting.
    entries: int = 0
    counted: int = 0
    # Entries booked before: their number by statement, and their ids until `booked` is loaded.
    known: Counter[str] = field(default_factory=Counter)
    known_names: list[str] = field(default_factory=list)
    # The signed amounts of the repeats, and the new entries.
    repeats_minor: list[int] = field(default_factory=list)
    new: list[BookedAmount] = field(default_factory=list)
    # The ids of the booked entries that it repeats, or that amounts or the count have decided about.
    accounted_for: set[str] = field(default_factory=set)
    # Occurrences per entry identity: two identical entries are two bookings.
    seen: Counter[bytes] = field(default_factory=Counter)
    scopes: dict[date, str] = field(default_factory=dict)

    def __post_init__(self) -> None:
        self.writer = LineWriter(
            connection=self.connection,
            vault=self.vault,
            rules=self.rules,
            surveyed=self.surveyed,
            file=self.file,
            kept=self.kept,
            observer=self.observer,
        )

    def read(self, batches: Iterator[list[Entry]]) -> None:
        statement = self.surveyed.statement
        if self.rules.as_release_0_11:
            batches = ([entry.as_release_0_11 for entry in batch] for batch in batches)
        book_by = self.surveyed.book_by
        books = statement.format is book_by
        closes = statement.format is (EntryFormat.STATEMENT if self._by_notifications else book_by)
        if self.surveyed.is_ignored:
            self.summary.notes.append(f"empty statement in {statement.currency} ignored: not in the profile")
            books = closes = False
        elif not books:
            self.summary.notes.append(f"no entries booked from {statement.format}: `book_by` is {book_by}")
        if (books or closes) and not self._begin():
            books = closes = False
        if not books:
            self._apply_unbooked(batches)
        else:
            if self.tally is not None:
                self.tally.is_read = True
                # These lines are accounted for, so no other entry of this statement repeats them.
                keys = {key for key, _ in self.tally.extract.entries}
                self.known_names += [line for key in keys for line in self.tally.lines.get(key, ())]
            self.known_names += self.compared_names
            self.accounted_for.update(self.known_names)
            for batch in batches:
                self._book(batch)
            self.summary.is_booked = True
            self.summary.warnings += self._entry_warnings()
        if closes:
            self._close()

    def describe(self, warnings: Sequence[str]) -> BookedStatement:
        return BookedStatement(self.surveyed, self.overlapping, self.compared.days, warnings)

    @property
    def _by_notifications(self) -> bool:
        return self.surveyed.book_by is EntryFormat.NOTIFICATION

    def _statement_id(self, day: date | None = None) -> str:
        """Build the stored statement id from its date: banks reuse ids and number pages inconsistently."""
        statement = self.surveyed.statement
        if day is not None:
            # Lines arrive in notifications before their statement is known, so the day serves as its id.
            return f"{day:%Y%m%d}"
        page = f".p{statement.page}" if statement.is_paged or statement.page > 1 else ""
        if self._by_notifications:
            return f"{statement.last_day:%Y%m%d}{page}"
        return f"{statement.id_day:%Y%m%d}-{printable(statement.statement_id)}{page}"[:MAX_ID]

    def _as_read(self) -> ReadStatement:
        statement = self.surveyed.statement
        return ReadStatement(
            statement_id=self._statement_id(),
            currency=statement.currency,
            first_day=statement.first_day,
            last_day=statement.last_day,
            sequence=statement.sequence,
            page=statement.page,
            opening_minor=statement.opening_minor,
            closing_minor=statement.closing_minor,
            entries_minor=self.surveyed.net_minor,
        )

    def _begin(self) -> bool:
        """Load the neighbouring statements; return False if these days were booked from another format."""
        statement = self.surveyed.statement
        self.stored_id = self._statement_id()
        self.before = reading_store.find_statement(self.connection, statement.account, self.stored_id)
        if self.before is not None:
            self.stored_id = version_id(self.stored_id, self.before["versions"] + 1)
        days = [statement.first_day, statement.last_day, *self.surveyed.days]
        nearby = reading_store.find_statements_between(
            self.connection, statement.account, *with_nearby_days(days)
        )
        self.nearby = nearby
        this_waiting_page = (self.file, statement.statement_id, statement.page, True)
        for row in nearby if self.tally is not None and self.tally.is_earlier else ():
            if (row["file"], row["page_of"], row["page"], row["awaits_pages"]) == this_waiting_page:
                self.waiting_page = row
                self.stored_id = row["statement_id"]
        self.separate = adjoining(self._as_read(), [*map(reading_store.as_read_statement, nearby)])
        if statement.is_paged and self.before is None and not self.rules.as_release_0_2:
            pages = [
                row for row in nearby if row["awaits_pages"] and row["page_of"] == statement.statement_id
            ]
            self.other_pages = {row["statement_id"] for row in pages if row["last_day"] == statement.last_day}
        other_currency = next(
            (row["currency"] for row in nearby if row["currency"] not in (statement.currency, "")), ""
        )
        if other_currency and self.surveyed.is_listed:
            raise Unreadable(
                f"is in {statement.currency}, and this account's earlier statements are in {other_currency}",
                f"list its {other_currency} account first in the profile",
            )
        self._compare_days()
        self.overlapping = {row["statement_id"] for row in nearby} - self.separate - self.other_pages
        self.overlapping |= {self._statement_id(day) for day in self.surveyed.days}
        self.parts = self._divide()
        self.gaps = {day: self._name_gaps(day) for day in self.compared.gaps}
        return not self._is_booked_in_another_format(nearby)

    def _compare_days(self) -> None:
        """Decide by their amounts the days that are booked already, if the statement has whole days."""
        surveyed = self.surveyed
        if self.read_ahead is None or not self._is_divisible:
            return
        self.comparison = DayComparison(
            connection=self.connection,
            surveyed=surveyed,
            nearby=self.nearby,
            rules=self.rules,
            payer_of=self._payer_of,
            read_ahead=self.read_ahead,
        )
        self.compared = self.comparison.compare(self.separate)
        booked = [entry for of_day in self.compared.booked.values() for entry in of_day]
        self.compared_names = {entry.name for entry in booked}
        # A balance that recurs had made them seem to adjoin.
        self.separate -= {entry.statement_id for entry in booked}

    @property
    def _is_divisible(self) -> bool:
        """Whether the statement's entries tell the balance at the end of each of its days."""
        statement = self.surveyed.statement
        if self.rules.as_release_0_11 or self._by_notifications or statement.is_paged:
            return False
        return self.surveyed.adds_up

    def _divide(self) -> list[Part]:
        """Return the statement's parts with their ids: only one, unless it overlaps stored statements."""
        statement = self.surveyed.statement
        period = Period(self._first_day(), statement.last_day)
        if not self._is_divisible:
            return [Part(period, is_covered=True, statement_id=self.stored_id)]
        stored = {row["statement_id"]: Period(row["earliest_day"], row["last_day"]) for row in self.nearby}
        overlapping = [days for statement_id, days in stored.items() if statement_id not in self.separate]
        first_day = self.comparison.first_day if self.comparison else self.surveyed.earliest_day
        parts = divide(Period(first_day, statement.last_day), overlapping, stored.values())
        *earlier, last = parts
        last.statement_id = self.stored_id
        if not earlier:
            last.period = period
        for part in earlier:
            part.statement_id = self._part_id(part.period)
        return parts

    def _first_day(self) -> date:
        """Return the first day that it covers: without a period, that of its first entry if possible."""
        statement = self.surveyed.statement
        if statement.states_period or self.rules.as_release_0_12 or self._by_notifications:
            return statement.first_day
        # An entry may be dated back to a day that an earlier statement has closed.
        bounds = [
            row["last_day"] + timedelta(days=1) for row in self.nearby if row["last_day"] < statement.last_day
        ]
        if statement.starts_at is not None and statement.starts_at.date() <= statement.last_day:
            bounds.append(statement.starts_at.date() - timedelta(days=1))
        return max([self.surveyed.earliest_day, *bounds]) if bounds else statement.first_day

    def _part_id(self, period: Period, *, unstored: int = 0) -> str:
        """Return a free id for these days, given how many further ones this statement has taken."""
        name = f"{period.first_day:%Y%m%d}..{period.last_day:%Y%m%d}"
        versions = unstored + sum(row["statement_id"].partition("~")[0] == name for row in self.nearby)
        return version_id(name, versions + 1) if versions else name

    def _name_gaps(self, day: date) -> list[GapPart]:
        """Return a statement for each gap of a day, so that each opens with the balance before it."""
        period = Period(day, day)
        gaps = [
            GapPart(
                Part(period, is_covered=True, statement_id=self._part_id(period, unstored=number)),
                gap.opening_minor,
                Counter(gap.amounts_minor),
            )
            for number, gap in enumerate(self.compared.gaps[day])
        ]
        if gaps and self.parts[-1].period == period:
            gaps[-1].part.statement_id = self.stored_id
        return gaps

    def _is_booked_in_another_format(self, nearby: Sequence[store.Row]) -> bool:
        """Whether this statement's days were already booked from another format, before `book_by` changed.

        Entry ids differ between formats, so only days that are compared by amount can be told from new ones.
        Any other partial overlap raises `Unreadable`.
        """
        statement = self.surveyed.statement
        others = [
            row
            for row in nearby
            if (row["format"] == EntryFormat.MT940) != (statement.format is EntryFormat.MT940)
            and row["statement_id"] in self.overlapping
            and (row["entries"] or row["net_minor"])
            and row["earliest_day"] <= statement.last_day
            and self.surveyed.earliest_day <= row["last_day"]
        ]
        comparison = self.comparison
        if not others or (comparison and all(comparison.accounts_for(row, self.compared) for row in others)):
            return False
        message = (
            f"statement {statement.statement_id} overlaps days that were booked from {others[0]['format']}"
        )
        has_their_balances = statement.opening_minor is None or (
            any(row["opening_minor"] == statement.opening_minor for row in others)
            and any(row["closing_minor"] == statement.closing_minor for row in others)
        )
        # The entries of its other days may net zero.
        has_other_days = not self.rules.as_release_0_12 and not all(
            any(row["earliest_day"] <= day <= row["last_day"] for row in others)
            for day in self.surveyed.days
            if self.surveyed.earliest_day <= day <= statement.last_day
        )
        if has_other_days or not has_their_balances:
            raise Unreadable(
                message,
                "ask the bank for a statement of the other days only",
                upload_remedy="export only the other days",
            )
        self.summary.notes.append(f"{message}, and is not booked again")
        return True

    # --- entries ---

    def _book(self, entries: Sequence[Entry]) -> None:
        tally = self.tally
        indexed = dict(enumerate(entries, start=self.entries))
        self.entries += len(entries)
        # A long run of repeats needs no query.
        reading_store.keep_alive(self.connection)
        names, stored = self._identify(indexed)
        self.known_names += [name for name in names.values() if name in stored]
        booked = self._booked_entries(entries) if len(stored) < len(names) else None
        new = []
        for index, entry in indexed.items():
            if (repeat := self.compared.repeats.get(index)) is not None:
                if tally is not None and not tally.is_repeated(index):
                    tally.record(index, repeat.name)
                self.known[repeat.statement_id] += 1
                self._note_repeat(entry)
                continue
            if index not in names:
                self.counted += 1
                self._note_repeat(entry)
                continue
            name = names[index]
            earlier = stored.get(name)
            if earlier is None and booked is not None and (repeated := booked.take(entry)) is not None:
                earlier = repeated.statement_id
                name = repeated.name
            if tally is not None:
                tally.record(index, name)
            if earlier is None:
                part = self._part_of_new_entry(entry)
                part.new += 1
                part.net_minor += entry.signed_minor
                statement_id = (
                    self._statement_id(entry.booked_on) if self._by_notifications else part.statement_id
                )
                new.append((entry, name, statement_id))
                self.new.append(BookedAmount(name, statement_id, entry.booked_on, entry.signed_minor))
            else:
                self.known[earlier] += 1
                self.accounted_for.add(name)
                self._note_repeat(entry)
        with_breakdowns = self.surveyed.book_by is EntryFormat.STATEMENT and not self.rules.as_release_0_2
        self.writer.book(new, with_breakdowns=with_breakdowns)

    def _part_of_new_entry(self, entry: Entry) -> Part:
        part = part_of_new_entry(self.parts, entry.booked_on)
        day = self.comparison.day_of(entry.booked_on) if self.comparison else entry.booked_on
        for gap in self.gaps.get(day, ()):
            if gap.wanted[entry.signed_minor]:
                gap.wanted[entry.signed_minor] -= 1
                part.known_minor += entry.signed_minor
                return gap.part
        return part

    def _note_repeat(self, entry: Entry) -> None:
        self.repeats_minor.append(entry.signed_minor)
        part_of_repeat(self.parts, entry.booked_on).known_minor += entry.signed_minor

    def _identify(self, entries: Mapping[int, Entry]) -> tuple[dict[int, str], dict[str, str]]:
        """Return the ids of the entries not counted as repeats, and the statement id of each stored one."""
        tally = self.tally
        names: dict[int, str] = {}
        stored: dict[str, str] = {}
        pending = [*entries]
        if not self.compared.new and len(self.compared.repeats) == len(self.surveyed.movements):
            # It only repeats booked days, so no later entry needs an ordinal.
            return names, stored
        while pending:
            for index in pending:
                name = self._next_id(entries[index])
                if not self._is_repeat(index):
                    # Amounts or the count prove a further booking, so it needs an id that is still free.
                    while name in self.compared_names or (tally is not None and name in tally.names):
                        name = self._next_id(entries[index])
                    names[index] = name
            pending = [index for index in pending if index in names]
            asked = [names[index] + ending for index in pending for ending in FIRST_LINES]
            found = reading_store.find_stored(self.connection, asked)
            stored |= {line.partition(".")[0]: found[line] for line in reversed(asked) if line in found}
            pending = [
                index
                for index in pending
                if names[index] in stored and self._is_further_booking(entries[index], stored[names[index]])
            ]
        return names, {name: stored[name] for name in names.values() if name in stored}

    def _is_repeat(self, index: int) -> bool:
        """Whether amounts or the count show that an entry is booked already."""
        if index in self.compared.repeats:
            return True
        return index not in self.compared.new and self.tally is not None and self.tally.is_repeated(index)

    def _is_further_booking(self, entry: Entry, statement_id: str) -> bool:
        """Whether an entry only shares its id with one of that statement, and so takes the next ordinal."""
        if statement_id in self.other_pages:
            return not has_bank_id(entry)
        comparison = self.comparison
        return (
            statement_id in self.separate
            and comparison is not None
            and comparison.is_apart_from(statement_id)
        )

    def _next_id(self, entry: Entry) -> str:
        surveyed = self.surveyed
        day = entry.id_day
        if day not in self.scopes:
            self.scopes[day] = surveyed.scope(day)
        identity = identity_of(
            entry, surveyed.number, self.scopes[day], by_entry_reference=self.rules.as_release_0_2
        )
        self.seen[identity] += 1
        return statement_line(identity, day, self.seen[identity])

    def _booked_entries(self, entries: Sequence[Entry]) -> BookedEntries:
        """Return the stored entries that this statement may duplicate under another id; loaded up front."""
        if self.booked is None:
            references = None
            if self.surveyed.entries <= BATCH:
                references = {reference for entry in entries for reference in references_of(entry)}
            found = reading_store.find_booked_entries(
                self.connection,
                self.surveyed.statement.account,
                self.overlapping,
                days=self.surveyed.days,
                references=references,
            )
            self.booked = BookedEntries(found, self._payer_of)
        while self.known_names:
            self.booked.remove(self.known_names.pop())
        return self.booked

    def _payer_of(self, booked: BookedEntry | EntryContent) -> str:
        if booked.payer is None:
            return ""
        try:
            _, account, *_ = json.loads(
                self.vault.decrypt(booked.payer, payer_context(booked.statement_line))
            )
        except DecryptionFailed:
            return ""
        return str(account)

    def _entry_warnings(self) -> Iterator[str]:
        yield from self.surveyed.entry_warnings()
        statement_id = self.surveyed.statement.statement_id
        if repeated := sum(self.known[other] for other in self.separate | self.other_pages):
            yield (
                f"statement {statement_id}: {repeated} entries were not booked, because an adjoining"
                " statement has entries with the same bank reference, day and amount"
            )
        if self.writer.unsplit:
            yield f"statement {statement_id}: batches with missing transactions: {self.writer.unsplit}"

    def _apply_unbooked(self, batches: Iterator[list[Entry]]) -> None:
        """Process entries in a format that is not booked: settle transfers and store camt.054 details."""
        formats = (self.surveyed.statement.format, self.surveyed.book_by)
        has_breakdowns = (
            formats == (EntryFormat.NOTIFICATION, EntryFormat.STATEMENT) and not self.rules.as_release_0_2
        )
        references: set[str] = set()
        for batch in batches:
            self.writer.settle(batch)
            if has_breakdowns:
                self.writer.keep_breakdowns(batch)
                references |= {entry.servicer_reference for entry in batch if entry.servicer_reference}
        if has_breakdowns and (split := self.writer.split_booked_batches(references)):
            self.summary.notes.append(f"booked batches split into their transactions: {split}")

    # --- the statement ---

    def _close(self) -> None:
        """Store the statement's header and balances, for each part that has new entries or new days."""
        statement = self.surveyed.statement
        opening = statement.opening_minor
        if not statement.is_paged and (
            warning := balance_warning(
                statement.statement_id,
                statement.currency,
                opening,
                statement.closing_minor,
                self.surveyed.net_minor,
            )
        ):
            self.summary.warnings.append(warning)
        self._check_revision()
        for gap in (gap for of_day in self.gaps.values() for gap in of_day if gap.part.new):
            self._store(gap.part, gap.opening_minor, gap.opening_minor + gap.part.net_minor)
        *earlier, last = self.parts
        for part in earlier:
            closing = (opening or 0) + part.known_minor + part.net_minor
            if part.new or self._adds_days(part, closing):
                self._store(part, opening, closing)
            opening = closing
        # After a gap it is stored even without new entries, so that the gap raises an alert.
        decided = {day.isoformat() for day in self.compared.days}
        is_after_gap = self.tally is not None and not self.tally.days_after_gap <= decided
        closing_minor = statement.closing_minor
        if last.new or self._adds_days(last, closing_minor) or is_after_gap or self._is_further_statement():
            self._store(last, opening, closing_minor)

    def _adds_days(self, part: Part, closing_minor: int | None) -> bool:
        """Whether a part without new entries has days that no stored statement covers."""
        if part.is_covered:
            return False
        # Releases up to 0.7 kept only the last day of a statement without a period, so ask the balance.
        return self.surveyed.statement.states_period or any(
            row["closing_minor"] == closing_minor and row["last_day"] < part.period.first_day
            for row in self.nearby
        )

    def _is_further_statement(self) -> bool:
        """Whether a statement without new entries or days repeats nothing, so that its balances count."""
        if self.before is not None or self.known or self.counted or len(self.parts) > 1:
            return False
        # The quiet days within a longer statement would come before it, and seem to leave a gap.
        statement = self.surveyed.statement
        return not self._is_divisible or all(
            row["opening_minor"] == statement.closing_minor
            for row in self.nearby
            if row["earliest_day"] <= statement.last_day < row["last_day"]
        )

    def _store(self, part: Part, opening_minor: int | None, closing_minor: int | None) -> None:
        """Store a part, given the bank's balances before and after its days."""
        statement = self.surveyed.statement
        if self.waiting_page is not None:
            reading_store.add_to_page(
                self.connection, statement.account, part.statement_id, part.new, part.net_minor
            )
            return
        opening, closing = self._balances(part, opening_minor, closing_minor)
        row = {
            "account": statement.account,
            "statement_id": part.statement_id,
            "sequence": statement.sequence,
            "page": statement.page,
            "first_day": part.period.first_day,
            "last_day": part.period.last_day,
            "currency": statement.currency,
            "opening_minor": opening,
            "closing_minor": closing,
            "net_minor": self.surveyed.net_minor if self._by_notifications else part.net_minor,
            "entries": part.new,
            "file": self.file,
            "format": self.surveyed.book_by,
            "page_of": statement.statement_id if statement.is_paged else None,
            "is_first_page": statement.is_first_page,
            "is_last_page": statement.is_last_page,
            "awaits_pages": statement.is_paged,
            "starts_at": None if self.rules.as_release_0_12 else statement.starts_at,
            "ends_at": statement.ends_at,
        }
        store.insert_rows(self.connection, "statements", [row], returning="statement_id")
        if statement.is_paged:
            self.summary.notes.append(
                f"page {statement.page} of statement {statement.statement_id}, closed once it is complete"
            )

    def check_repeats(self) -> None:
        """After `read`, raise `MayRepeat` if a new entry cannot be told from a booked one."""
        check = RepeatCheck(
            connection=self.connection,
            surveyed=self.surveyed,
            file=self.file,
            nearby=self.nearby,
            notified_ids={self._statement_id(day) for day in self.surveyed.days},
            payer_of=self._payer_of,
        )
        check.run(self.new, self.accounted_for)

    def refuse_contradiction(self) -> None:
        """After `read`, refuse a statement that has new entries in place of some that are booked."""
        new_days = {entry.booked_on for entry in self.new}
        if new_days <= self.compared.days or self._by_notifications:
            return
        statement = replace(self._as_read(), first_day=self.surveyed.earliest_day)
        is_page = self.surveyed.statement.is_paged
        stored = [
            replace(reading_store.as_read_statement(row), first_day=row["earliest_day"])
            for row in self.nearby
            if row["statement_id"] in self.overlapping
            and row["earliest_day"] <= statement.last_day
            and statement.first_day <= row["last_day"]
            # Some banks give each page of a statement another id.
            and not (is_page and row["awaits_pages"])
        ]
        if not stored:
            return
        first_day = max(statement.first_day, min(other.first_day for other in stored))
        last_day = min(statement.last_day, max(other.last_day for other in stored))
        booked = reading_store.find_booked_entries(
            self.connection,
            self.surveyed.statement.account,
            [other.statement_id for other in stored],
            days=[first_day + timedelta(days=offset) for offset in range((last_day - first_day).days + 1)],
            references=None,
        )
        export = Export(statement, is_page, new_days, self.repeats_minor)
        if lacks_booked_entries(export, stored, booked):
            raise Unreadable(
                f"statement {self.surveyed.statement.statement_id} lacks entries that are booked from"
                f" {first_day} to {last_day}, and has others, so it may book them twice",
                "export whole days again yourself; if that is refused too, export only the days that are"
                " missing",
            )

    def _check_revision(self) -> None:
        """Refuse a statement that the bank has issued again without some of its entries."""
        before = self.before
        # With adjoining balances it is another statement under the same id.
        if before is None or before["statement_id"] in self.separate:
            return
        statement = self.surveyed.statement
        if self.comparison is not None and _has_other_times(statement, before):
            return
        is_revised = statement.opening_minor == before["opening_minor"] and (
            statement.closing_minor != before["closing_minor"]
        )
        if statement.first_day > before["first_day"] and not is_revised:
            # An export of fewer days, from a bank that gives all of them one id.
            return
        found = self.known[before["statement_id"]] + self.counted
        if found < before["entries"] and not (self.tally is not None and self.tally.is_other_period):
            raise Unreadable(
                f"statement {statement.statement_id} was read before, with"
                f" {before['entries']} entries of which it now has {found}"
            )

    def _balances(
        self, part: Part, opening: int | None, closing: int | None
    ) -> tuple[int | None, int | None]:
        """Return the balances before and after the new entries, without those that were booked before."""
        if opening is None:
            return None, closing
        usual = opening + part.known_minor
        if part.known_minor and usual + part.net_minor == closing and not self._by_notifications:
            # Later parts of the statement may have arrived first: the new entries then fill a gap.
            later = [row for row in self.nearby if row["last_day"] >= part.period.last_day]
            starts = {row["opening_minor"] for row in later}
            if usual not in {row["closing_minor"] for row in self.nearby} or usual in starts:
                for start in (opening, *(row["closing_minor"] for row in later)):
                    if start is not None and start not in starts and start + part.net_minor in starts:
                        return start, start + part.net_minor
        return usual, closing


def _has_other_times(statement: Statement, namesake: store.Row) -> bool:
    """Whether a statement under a stored one's id is of another period, as at banks that give all one id."""
    starts = {statement.starts_at, namesake["starts_at"]}
    starts_otherwise = None not in starts and len(starts) > 1
    return starts_otherwise or (statement.ends_at is not None and not is_end_of_day(statement.ends_at))


def _complete_paged_statements(connection: Connection, summary: _Summary) -> None:
    """Mark each multi-page statement whose pages have all arrived as ready to publish."""
    rows = reading_store.find_around_waiting_pages(connection)
    message_pages = {(row["last_day"], row["page"]) for row in rows if row["page_of"] is not None}
    for account, of_account in groupby(rows, key=lambda row: row["account"]):
        by_id = {row["statement_id"]: row for row in of_account}
        statements = [*map(reading_store.as_read_statement, by_id.values())]
        for pages in complete_statements(statements, message_pages):
            first = pages[0]
            last = pages[-1]
            net_minor = sum(page.entries_minor for page in pages)
            balances = (first.opening_minor, last.closing_minor, net_minor)
            if warning := balance_warning(last.page_of or last.statement_id, last.currency, *balances):
                summary.warnings.append(warning)
            if by_id[last.statement_id]["format"] != EntryFormat.NOTIFICATION:
                reading_store.complete_pages(connection, account, pages)
                continue
            # Lines from notifications name their day and no page, so the pages become one statement.
            day = {
                **by_id[last.statement_id],
                "statement_id": f"{last.last_day:%Y%m%d}",
                "awaits_pages": False,
            }
            day |= {
                "first_day": first.first_day,
                "opening_minor": first.opening_minor,
                "net_minor": net_minor,
            }
            reading_store.delete_statements(connection, account, [page.statement_id for page in pages])
            store.insert_rows(connection, "statements", [day], returning="statement_id")


def _as_first_read(surveys: Sequence[Survey], rules: Rules) -> Sequence[Survey]:
    """Give an earlier release's file the balances and periods that it saw, which decide what repeats."""

    def as_first_read(statement: Statement) -> Statement:
        if rules.as_release_0_6 and (bare := statement.without_bai):
            statement = replace(bare, account=statement.account, currency=statement.currency)
        return replace(statement, states_period=True) if rules.as_release_0_7 else statement

    return [replace(surveyed, statement=as_first_read(surveyed.statement)) for surveyed in surveys]
