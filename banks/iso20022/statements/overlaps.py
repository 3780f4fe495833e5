"""Compares a file's statements with those read before, to book each entry without a bank id once."""

from collections import Counter, defaultdict
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, field, replace
from datetime import date, timedelta
from functools import partial
from typing import Any

from sqlalchemy import Connection

from banks.iso20022.formats.entries import EntryFormat, Statement
from banks.iso20022.formats.messages import Unreadable
from banks.iso20022.profile import Profile
from banks.iso20022.statements import extract_store, reading_store
from banks.iso20022.statements.counting import Extract, count_entries
from banks.iso20022.statements.duplicates import day_of_key, identity_of, statement_line
from banks.iso20022.statements.surveys import Survey, read_statements, survey

# A statement may have entries of the days next to its own.
_NEARBY = timedelta(days=3)
_NAMED_AT_MOST = 3


def with_nearby_days(days: Collection[date]) -> tuple[date, date]:
    """Return the first and last day of the period in which statements may share entries of these days."""
    # Stay within the range of `date`, whatever days a file names.
    first_day = max(min(days), date.min + _NEARBY)
    last_day = min(max(days), date.max - _NEARBY)
    return first_day - _NEARBY, last_day + _NEARBY


@dataclass(slots=True)
class Tally:
    """Which of one statement's entries without a bank id are to be booked, by index."""

    extract: Extract
    to_book: set[int]
    # The ids of the booked lines, by content key and all together; shared by the account's statements.
    lines: dict[str, set[str]]
    names: set[str]
    # Whether it is a statement of an earlier file, which is read a second time.
    is_earlier: bool
    # Whether the statements that were read under its id show another period, rather than other entries.
    is_other_period: bool = True
    # The ISO dates of its entries in doubt, if it ends with a balance that no other statement shows.
    days_after_gap: set[str] = field(default_factory=set)
    is_read: bool = False

    def key(self, index: int) -> str:
        return self.extract.entries[index][0]

    def is_repeated(self, index: int) -> bool:
        return bool(self.key(index)) and index not in self.to_book

    def record(self, index: int, line: str) -> None:
        if key := self.key(index):
            self.extract.lines.append((index, line))
            self.lines[key].add(line)
            self.names.add(line)


@dataclass(slots=True)
class Overlaps:
    """The comparison of one file with earlier files, in the caller's transaction."""

    connection: Connection
    profile: Profile
    file: str
    # By file and position: this file's statements, and earlier ones with entries that it proves.
    tallies: dict[str, dict[int, Tally]] = field(default_factory=lambda: defaultdict(dict))
    notes: list[str] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)
    _accounts: dict[Extract, str] = field(default_factory=dict)
    # By account and content key: the extracts that show an entry in doubt.
    _doubts: dict[str, dict[str, list[Extract]]] = field(default_factory=dict)

    def compare(self, surveys: Sequence[Survey]) -> None:
        """Fill `tallies` for the statements that entries are booked from."""
        by_account = defaultdict(list)
        without_period = {
            surveyed.statement.account for surveyed in surveys if not surveyed.statement.states_period
        }
        for position, surveyed in enumerate(surveys):
            # Notifications have no balances, and none repeats another.
            if (
                surveyed.statement.format is surveyed.book_by is not EntryFormat.NOTIFICATION
                and not surveyed.is_ignored
            ):
                by_account[surveyed.statement.account].append(_extract(self.file, position, surveyed))
        for account, extracts in by_account.items():
            self._compare(account, extracts, states_periods=account not in without_period)

    @property
    def proven(self) -> dict[str, dict[int, Tally]]:
        """The tallies of the earlier files that have entries to book."""
        return {
            file: tallies
            for file, tallies in self.tallies.items()
            if file != self.file and any(tally.to_book for tally in tallies.values())
        }

    def overrule(self, tally: Tally, days: Collection[date], new: Collection[int]) -> None:
        """Note that amounts have decided these days of a statement, and found the entries `new`."""
        account = self._accounts[tally.extract]
        decided = {day.isoformat() for day in days}
        doubts = self._doubts[account]
        self._doubts[account] = {key: doubts[key] for key in doubts if day_of_key(key) not in decided}
        # No later count may book its repeats after all.
        tally.extract.is_bookable = False
        # The count may have meant to book a new entry from another statement that shows it.
        booked_here = Counter(tally.key(index) for index in new if tally.is_repeated(index))
        for other in (other for of_file in self.tallies.values() for other in of_file.values()):
            if other.is_read or self._accounts[other.extract] != account:
                continue
            for index in sorted(other.to_book):
                if booked_here[other.key(index)]:
                    booked_here[other.key(index)] -= 1
                    other.to_book.remove(index)

    def save(self) -> None:
        """Store what the statements showed and which entries were booked from them, and report doubts."""
        for doubts in self._doubts.values():
            self._report(doubts)
        tallies = [tally for of_file in self.tallies.values() for tally in of_file.values() if tally.is_read]
        extract_store.write_extracts(
            self.connection, [(self._accounts[tally.extract], tally.extract) for tally in tallies]
        )

    def _compare(self, account: str, new: Sequence[Extract], *, states_periods: bool) -> None:
        first, last = with_nearby_days(
            [day for extract in new for day in (extract.first_day, extract.last_day)]
        )
        days = {day_of_key(key) for extract in new for key, _ in extract.entries if key}
        if days:
            self.import_earlier_files(account, first, last, new)
        days |= extract_store.find_days(self.connection, account, first, last)
        old = extract_store.find_extracts(self.connection, account, first, last, days) if days else []
        if not states_periods:
            _begin_at_first_entry(old)
        keep_alive = partial(reading_store.keep_alive, self.connection)
        count = count_entries([*old, *new], lambda key: day_of_key(key) in days, keep_alive)
        lines = defaultdict(set)
        by_name = defaultdict(list)
        for extract in old:
            by_name[extract.name].append(extract)
            for index, line in extract.lines:
                lines[extract.entries[index][0]].add(line)
        names = {line for extract in old for _, line in extract.lines}
        for extract in dict.fromkeys([*new, *count.to_book]):
            tally = Tally(
                extract, count.to_book.get(extract, set()), lines, names, is_earlier=extract.file != self.file
            )
            if not tally.is_earlier:
                namesakes = by_name[extract.name]
                tally.is_other_period = bool(namesakes) and not any(
                    _revises(extract, namesake) for namesake in namesakes
                )
            self.tallies[extract.file][extract.position] = tally
            self._accounts[extract] = account
        doubts = count.doubts
        self._note_gaps(doubts, old)
        elsewhere = {key for key, showing in doubts.items() if showing[-1].file != self.file}
        reported = count_entries(old, elsewhere.__contains__, keep_alive).doubts if elsewhere else {}
        self._doubts[account] = {key: showing for key, showing in doubts.items() if key not in reported}

    def _note_gaps(self, doubts: dict[str, list[Extract]], old: Sequence[Extract]) -> None:
        doubted = defaultdict(set)
        for key, showing in doubts.items():
            if showing[-1].file == self.file:
                doubted[showing[-1]].add(day_of_key(key))
        balances = {balance for extract in old for balance in extract.balances} if doubted else set()
        for extract, doubted_days in doubted.items():
            if extract.closing_minor not in balances and not extract.is_paged:
                self.tallies[extract.file][extract.position].days_after_gap = doubted_days

    def _report(self, doubts: dict[str, list[Extract]]) -> None:
        by_day = defaultdict(list)
        for key, showing in doubts.items():
            if _lacks_pages(showing):
                self.notes.append("entries that equal those of another page wait for the pages between")
            else:
                by_day[day_of_key(key)].append(showing)
        for day, of_day in sorted(by_day.items()):
            files = [*dict.fromkeys(extract.file for showing in of_day for extract in showing)][
                -_NAMED_AT_MOST:
            ]
            self.warnings.append(
                f"{len(of_day)} entries of {day} without a bank reference appear more than once in"
                f" {', '.join(files)}, and may be repeats or further bookings; only the certain ones are"
                " booked. Deliver the missing statements, or one statement of the whole day"
            )

    def import_earlier_files(self, account: str, first: date, last: date, new: Sequence[Extract]) -> None:
        """Make the extracts of the nearby statements that were booked without one, from their files."""
        for row in extract_store.find_files_without_extracts(self.connection, account, first, last):
            try:
                extracts = [*self._read_again(account, row["file"], row["format"], row["statement_ids"])]
            except FileNotFoundError, Unreadable:
                if any(
                    extract.first_day <= row["last_day"] and row["first_day"] <= extract.last_day
                    for extract in new
                ):
                    self.warnings.append(
                        f"{row['file']} has the same days but can't be read from the folder done, so"
                        " entries without a bank reference may be booked twice"
                    )
                continue
            extract_store.write_extracts(self.connection, [(account, extract) for extract in extracts])

    def _read_again(self, account: str, file: str, form: str, ids: Sequence[str]) -> Iterator[Extract]:
        path = self.profile.folders.done / file
        keep_alive = partial(reading_store.keep_alive, self.connection)
        surveys = survey(path, self.profile, keep_alive, as_release_0_12=True)
        # As releases up to 0.7 stored them, so that their later files give the same lines after a restore.
        extracts = [
            replace(
                _extract(file, position, surveyed), first_day=surveyed.statement.first_day, is_bookable=False
            )
            for position, surveyed in enumerate(surveys)
        ]
        is_wanted = [
            (surveyed.statement.account, surveyed.statement.format) == (account, form) for surveyed in surveys
        ]
        # The entries that each line id without its ordinal may stand for.
        places = defaultdict(list)
        position = index = 0
        for _, entry in read_statements(path, self.profile, as_release_0_12=True):
            keep_alive()
            if entry is None:
                position += 1
                index = 0
            elif entry.is_booked and entry.amount_minor:
                surveyed = surveys[position]
                day = entry.id_day
                if is_wanted[position] and surveyed.movements[index][0]:
                    for identity in {
                        identity_of(
                            entry, surveyed.number, surveyed.scope(day), by_entry_reference=by_reference
                        )
                        for by_reference in (False, True)
                    }:
                        places[statement_line(identity, day, 1)].append((extracts[position], index))
                index += 1
        for line in extract_store.find_entry_ids(self.connection, account, ids):
            if same := places.get("-".join(line.split("-")[:2])):
                extract, index = same.pop() if len(same) > 1 else same[0]
                extract.lines.append((index, line))
        return (extract for extract, wanted in zip(extracts, is_wanted, strict=True) if wanted)


def _extract(file: str, position: int, surveyed: Survey) -> Extract:
    header = {
        name: getattr(surveyed.statement, name) for name in Statement.__slots__ if name in Extract.__slots__
    }
    return Extract(
        file, position, **dict[str, Any](header, first_day=surveyed.earliest_day), entries=surveyed.movements
    )


def _begin_at_first_entry(extracts: Sequence[Extract]) -> None:
    """Widen, in memory, the extracts that releases up to 0.7 stored with only their last day as a period."""
    for extract in extracts:
        if extract.first_day != extract.last_day:
            continue
        first_key = min((key for key, _ in extract.entries if key), default="")
        if first_key:
            extract.first_day = min(extract.first_day, date.fromisoformat(day_of_key(first_key)))


def _revises(new: Extract, old: Extract) -> bool:
    """Whether a statement under the same id is another version of it, not an earlier or other download."""
    if new.opening_minor != old.opening_minor:
        return False
    if new.closing_minor == old.closing_minor:
        return not (new.is_paged or old.is_paged) or len(new.entries) == len(old.entries)
    return not (new.is_paged or old.is_paged) and new.entries != old.entries[: len(new.entries)]


def _lacks_pages(showing: Sequence[Extract]) -> bool:
    """Whether these are different pages of one statement, with others missing between them."""
    pages = {
        extract.page
        for extract in showing
        if extract.is_paged and extract.statement_id == showing[0].statement_id
    }
    return len(pages) == len(showing) <= max(pages, default=0) - min(pages, default=0)
