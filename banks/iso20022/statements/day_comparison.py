"""Compares a statement's days with the journal, by the rules of `whole_days.py` and `pairing.py`."""

from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import date, timedelta
from functools import cached_property

from sqlalchemy import Connection

from banks.amounts import decimal_text
from banks.iso20022.formats.entries import Detail, Entry
from banks.iso20022.formats.messages import Unreadable
from banks.iso20022.formats.references import MAX_REFERENCE, text_of
from banks.iso20022.payments.store import Row
from banks.iso20022.statements import extract_store, reading_store
from banks.iso20022.statements.decisions import Known, Rules, explain
from banks.iso20022.statements.duplicates import BookedAmount, BookedEntry
from banks.iso20022.statements.overlaps import with_nearby_days
from banks.iso20022.statements.pairing import Traits, pair_entries
from banks.iso20022.statements.surveys import Survey
from banks.iso20022.statements.whole_days import (
    Gap,
    Match,
    Segment,
    compare_day,
    find_gaps,
    may_share_entries,
)
from ledger.references import comparable

_NAMED_AT_MOST = 3


@dataclass(slots=True)
class ComparedDays:
    """The days of a statement that their amounts decide. Entries are given by index in the statement."""

    # The booked entry that each repeat stands for, and the other entries of those days.
    repeats: dict[int, BookedAmount] = field(default_factory=dict)
    new: set[int] = field(default_factory=set)
    # By day: all booked entries, and where the new ones belong, if the balances show that.
    booked: dict[date, list[BookedAmount]] = field(default_factory=dict)
    gaps: dict[date, list[Gap]] = field(default_factory=dict)
    # Those days, and the days to which entries of theirs are dated back.
    days: set[date] = field(default_factory=set)


@dataclass
class DayComparison:
    """The comparison of one statement, which must add up, with the stored statements around it."""

    connection: Connection
    surveyed: Survey
    nearby: Sequence[Row]
    rules: Rules
    payer_of: Callable[[BookedEntry], str]
    # Reads the statement's entries ahead of their booking; called at most once.
    read_ahead: Callable[[], Iterable[Entry]]
    _amounts: dict[str, list[BookedAmount]] = field(default_factory=dict)
    _is_apart: dict[str, bool] = field(default_factory=dict)

    def compare(self, adjoining: Collection[str]) -> ComparedDays:
        """
        Decide each day that has booked entries, and that the statement spans.

        Raises:
            Unreadable: a whole day lacks booked entries, or it is not clear which of its entries are new.
        """
        compared = ComparedDays()
        sharing = self._find_sharing(adjoining)
        if not sharing:
            return compared
        booked, stored = self._load_days(sharing)
        contested: dict[tuple[date, int], list[int]] = {}
        across_gaps: list[BookedAmount] = []
        for day in sorted(booked):
            exported = self._exported_on(day)
            booked_minor = [entry.signed_minor for entry in booked[day]]
            match = compare_day(
                exported, booked_minor, stored[day], has_booking_days=self.surveyed.has_booking_days
            )
            if match is Match.UNKNOWN:
                continue
            if any(self._is_across_a_gap(exported, segment) for segment in stored[day]):
                across_gaps += booked[day]
                continue
            if match is Match.CONTRADICTS:
                raise self._contradiction(exported, booked_minor)
            compared.booked[day] = booked[day]
            contested |= self._pair_by_amount(day, compared)
            has_balances = sum(len(segment.amounts_minor) for segment in stored[day]) == len(booked_minor)
            if has_balances and len(exported.amounts_minor) > len(booked_minor):
                compared.gaps[day] = find_gaps(exported, stored[day]) or []
        if contested:
            self._pair_by_traits(contested, compared)
        elif across_gaps:
            self._refuse_reused_ids(across_gaps)
        compared.days = {day for day in (*booked, *self.surveyed.days) if self.day_of(day) in compared.booked}
        return compared

    def day_of(self, booked_on: date) -> date:
        """Return the day with which an entry is compared: the first of the period, if it is dated back."""
        return min(max(booked_on, self.first_day), self.surveyed.statement.last_day)

    def accounts_for(self, row: Row, compared: ComparedDays) -> bool:
        """Whether the compared days have all that a stored statement in another format shares with this."""
        first_day = max(row["earliest_day"], self.surveyed.earliest_day)
        last_day = min(row["last_day"], self.surveyed.statement.last_day)
        entries = self._booked_in(row)
        days = {entry.booked_on for entry in entries}
        if not all(row["earliest_day"] <= day <= row["last_day"] for day in days):
            return False
        if any(first_day <= day <= last_day and day not in compared.booked for day in days):
            return False
        if row["opening_minor"] is None:
            return False
        # One format may date an entry by its value date, which only the balances between the days show.
        eves = {first_day - timedelta(days=1), *days, *self._indexes_by_day}
        return all(
            row["opening_minor"] + sum(entry.signed_minor for entry in entries if entry.booked_on <= day)
            == self._balance_after(day)
            for day in eves
            if row["earliest_day"] <= day < row["last_day"]
            and first_day - timedelta(days=1) <= day <= last_day
        )

    def is_apart_from(self, statement_id: str) -> bool:
        """Whether the balances before their entries show that a stored statement has none of these."""
        if statement_id not in self._is_apart:
            row = next(row for row in self.nearby if row["statement_id"] == statement_id)
            self._is_apart[statement_id] = not may_share_entries(
                self._opening_minor,
                [amount_minor for _, amount_minor in self.surveyed.movements],
                row["opening_minor"],
                [entry.signed_minor for entry in self._booked_in(row)],
            )
        return self._is_apart[statement_id]

    # --- both sides of a day ---

    @property
    def _knows_back_dating(self) -> bool:
        """Whether an entry that is dated outside the period was booked within it, unlike a value date."""
        return self.surveyed.has_booking_days and not self.rules.as_release_0_13

    @cached_property
    def first_day(self) -> date:
        """Its first day: that of its first entry, unless stored balances show that this is dated back."""
        statement = self.surveyed.statement
        earliest_day = self.surveyed.earliest_day
        starts_on = statement.starts_at.date() if statement.starts_at else earliest_day
        if not (self._knows_back_dating and earliest_day < starts_on <= statement.last_day):
            return earliest_day
        # Some banks date the opening balance on the first day, so that `starts_on` is the second.
        earlier = [row for row in self.nearby if earliest_day <= row["last_day"] < starts_on]
        later = [row for row in self.nearby if row["last_day"] >= starts_on]
        if any(row["opening_minor"] == self._opening_minor and row["entries"] for row in earlier):
            return earliest_day
        balances = {row["closing_minor"] for row in earlier} | {row["opening_minor"] for row in later}
        is_within = any(
            (row["last_day"], row["closing_minor"]) == (statement.last_day, statement.closing_minor)
            and row["earliest_day"] < starts_on
            for row in later
        )
        return starts_on if self._opening_minor in balances or is_within else earliest_day

    def _find_sharing(self, adjoining: Collection[str]) -> list[Row]:
        """Return the stored statements that share a day with this one, unless it only continues them."""
        first_day = self.first_day
        last_day = self.surveyed.statement.last_day
        if not self._knows_back_dating and any(self.day_of(day) != day for day in self.surveyed.days):
            # Its days' balances are not known.
            return []
        sharing = [
            row
            for row in self.nearby
            if row["earliest_day"] <= last_day and first_day <= row["last_day"] and row["entries"]
        ]
        # Otherwise each report of a busy day would load all earlier ones.
        is_increment = (
            first_day == last_day
            and all(row["statement_id"] in adjoining and row["earliest_day"] == last_day for row in sharing)
            and sum(row["entries"] for row in sharing) > self.surveyed.entries
            and self.surveyed.statement.starts_at != self._exported_on(last_day).midnight
        )
        return [] if is_increment else sharing

    def _is_across_a_gap(self, exported: Segment, stored: Segment) -> bool:
        """
        Whether a missing statement may lie between two of a day, so that equal balances prove no repeat.

        Of 25.00, -25.00 and 25.00 in statements 1 to 3 without times, the third looks like a download of the
        first. So its bank ids decide, and the repeat check refuses it if they are new.
        """
        if self.rules.as_release_0_13 or exported.sequence is None or stored.sequence is None:
            return False
        earlier, later = (stored, exported) if stored.sequence < exported.sequence else (exported, stored)
        if earlier.ends_day or later.begins_day or later.day < later.closes_on:
            return False
        # Each format has its own numbers.
        if stored.sequence not in self._stored_sequences:
            return False
        lowest, highest = sorted((stored.sequence, exported.sequence))
        between = highest - lowest - 1
        return between > 0 and sum(lowest < sequence < highest for sequence in self._read_sequences) < between

    @cached_property
    def _stored_sequences(self) -> set[int]:
        of_format = (row for row in self.nearby if row["format"] == self.surveyed.statement.format)
        return {row["sequence"] for row in of_format if row["sequence"] is not None}

    @cached_property
    def _read_sequences(self) -> set[int]:
        """A repeat is stored only as an extract, and this file's statements have no extracts yet."""
        statement = self.surveyed.statement
        days = with_nearby_days([self.first_day, statement.last_day])
        extracted = extract_store.find_sequences(self.connection, statement.account, *days)
        return self._stored_sequences | extracted

    def _booked_in(self, row: Row) -> list[BookedAmount]:
        statement_id = row["statement_id"]
        if statement_id not in self._amounts:
            self._amounts[statement_id] = reading_store.find_booked_amounts(
                self.connection, row["account"], statement_id
            )
        return self._amounts[statement_id]

    def _load_days(
        self, sharing: Sequence[Row]
    ) -> tuple[dict[date, list[BookedAmount]], dict[date, list[Segment]]]:
        """Return the booked entries of the statement's days, and the stored statements' part in each."""
        booked: dict[date, list[BookedAmount]] = defaultdict(list)
        stored = defaultdict(list)
        exported = zip(self.surveyed.movement_days, self.surveyed.movements, strict=True)
        dated_back = Counter((day, minor) for day, (_, minor) in exported if self.day_of(day) != day)
        for row in sharing:
            by_day = self._divide_by_day(row, dated_back)
            balance_minor = row["opening_minor"] or 0
            has_balances = (
                None not in (row["opening_minor"], row["closing_minor"]) and not row["awaits_pages"]
            )
            for day, entries in sorted(by_day.items()):
                segment = Segment(
                    day=day,
                    opening_minor=balance_minor,
                    amounts_minor=[entry.signed_minor for entry in entries],
                    sequence=row["sequence"],
                    starts_at=row["starts_at"],
                    ends_at=None,
                    closes_on=row["last_day"],
                    is_dated_back=self._knows_back_dating and _starts_after(row, day),
                )
                balance_minor = segment.closing_minor
                if self.day_of(day) == day:
                    booked[day] += entries
                    if has_balances:
                        stored[day].append(segment)
        return booked, stored

    def _divide_by_day(
        self, row: Row, dated_back: Counter[tuple[date, int]]
    ) -> dict[date, list[BookedAmount]]:
        """Return a stored statement's entries by day, using up this one's `dated_back` days and amounts."""
        # Then its back-dated entries are this one's too, whatever days they have now.
        begins_alike = (row["first_day"], row["opening_minor"]) == (self.first_day, self._opening_minor)
        by_day = defaultdict(list)
        for entry in self._booked_in(row):
            day = entry.booked_on
            if dated_back[day, entry.signed_minor]:
                dated_back[day, entry.signed_minor] -= 1
                day = self.day_of(day)
            elif begins_alike and self._knows_back_dating:
                day = max(day, self.first_day)
            by_day[day].append(entry)
        return by_day

    @property
    def _opening_minor(self) -> int:
        return self.surveyed.statement.opening_minor or 0

    @cached_property
    def _indexes_by_day(self) -> dict[date, list[int]]:
        by_day = defaultdict(list)
        for index, day in enumerate(self.surveyed.movement_days):
            by_day[self.day_of(day)].append(index)
        return dict(by_day)

    @cached_property
    def _amounts_by_day(self) -> dict[date, list[int]]:
        movements = self.surveyed.movements
        return {day: [movements[at][1] for at in indexes] for day, indexes in self._indexes_by_day.items()}

    def _balance_after(self, day: date) -> int:
        earlier = (amounts for booked_on, amounts in self._amounts_by_day.items() if booked_on <= day)
        return self._opening_minor + sum(map(sum, earlier))

    def _exported_on(self, day: date) -> Segment:
        statement = self.surveyed.statement
        amounts_minor = self._amounts_by_day.get(day, [])
        return Segment(
            day=day,
            opening_minor=self._balance_after(day) - sum(amounts_minor),
            amounts_minor=amounts_minor,
            sequence=statement.sequence,
            starts_at=statement.starts_at,
            ends_at=statement.ends_at,
            closes_on=statement.last_day,
        )

    # --- which entries are new ---

    def _pair_by_amount(self, day: date, compared: ComparedDays) -> dict[tuple[date, int], list[int]]:
        """Decide a day's entries by amount; return those of an amount that is both booked and new."""
        indexes = defaultdict(list)
        for index in self._indexes_by_day.get(day, ()):
            indexes[self.surveyed.movements[index][1]].append(index)
        booked = defaultdict(list)
        for entry in compared.booked[day]:
            booked[entry.signed_minor].append(entry)
        contested = {}
        for amount_minor, of_amount in indexes.items():
            if not booked[amount_minor]:
                compared.new.update(of_amount)
            elif len(of_amount) <= len(booked[amount_minor]):
                compared.repeats.update(zip(of_amount, booked[amount_minor], strict=False))
            else:
                contested[day, amount_minor] = of_amount
        return contested

    def _pair_by_traits(self, contested: dict[tuple[date, int], list[int]], compared: ComparedDays) -> None:
        days = {day for day, _ in contested}
        amounts = {entry.name: entry for day in days for entry in compared.booked[day]}
        booked = self._load_traits(amounts, contested.keys())
        # Most are as they were booked, and need not be classified to see that.
        unchanged = {
            (day_and_amount, traits.bank_id, traits.payer, traits.text): name
            for day_and_amount, of_amount in booked.items()
            for name, traits in of_amount.items()
            if traits.bank_id and traits.text
        }
        exported: dict[tuple[date, int], dict[int, Traits]] = defaultdict(dict)
        for index, entry in enumerate(self.read_ahead()):
            day_and_amount = (self.day_of(entry.booked_on), entry.signed_minor)
            if day_and_amount not in contested:
                continue
            if name := unchanged.pop((day_and_amount, *_as_written(entry)), None):
                compared.repeats[index] = amounts[name]
                del booked[day_and_amount][name]
            else:
                exported[day_and_amount][index] = self._traits_of_exported(entry)
        for (day, amount_minor), indexes in contested.items():
            reading_store.keep_alive(self.connection)
            unpaired = exported[day, amount_minor]
            pairs = pair_entries(unpaired, booked[day, amount_minor])
            if pairs is None:
                booked_count = len(indexes) - len(unpaired) + len(booked[day, amount_minor])
                raise self._ambiguity(day, amount_minor, len(indexes), booked_count)
            compared.repeats |= {index: amounts[name] for index, name in pairs.items()}
            compared.new.update(unpaired.keys() - pairs.keys())

    def _load_traits(
        self, amounts: Mapping[str, BookedAmount], wanted: Collection[tuple[date, int]]
    ) -> dict[tuple[date, int], dict[str, Traits]]:
        """Return the traits of those booked entries that have a wanted day and amount, by these and by id."""
        booked: dict[tuple[date, int], dict[str, Traits]] = defaultdict(dict)
        for entry in reading_store.find_booked_entries(
            self.connection,
            self.surveyed.statement.account,
            {entry.statement_id for entry in amounts.values()},
            days={entry.booked_on for entry in amounts.values()},
            references=None,
        ):
            reading_store.keep_alive(self.connection)
            day_and_amount = (self.day_of(entry.booked_on), entry.signed_minor)
            if day_and_amount in wanted and entry.name in amounts:
                booked[day_and_amount][entry.name] = self._traits_of_booked(entry)
        return booked

    def _traits_of_exported(self, entry: Entry) -> Traits:
        first, *others = explain(entry, self.surveyed.number, Known(), self.rules)
        return Traits(
            bank_id=entry.servicer_reference[:MAX_REFERENCE] or first.transaction_id or first.entry_reference,
            payer=comparable(first.payer.account),
            reference=self._reference_of(first.bank_reference, first.text),
            text=comparable(first.text),
            end_to_end_id=first.end_to_end_id.lower(),
            others=tuple(line.shown for line in others),
        )

    def _traits_of_booked(self, entry: BookedEntry) -> Traits:
        return Traits(
            bank_id=entry.servicer_reference or entry.transaction_id or entry.entry_reference,
            payer=comparable(self.payer_of(entry)),
            reference=self._reference_of(entry.bank_reference, entry.text),
            text=comparable(entry.text),
            end_to_end_id=entry.end_to_end_id.lower(),
        )

    def _reference_of(self, reference: str, text: str) -> str:
        """Let the text stand in for a missing reference, or a renumbered bank id alone would pair entries."""
        return reference if self.rules.as_release_0_13 else reference or text

    # --- refusals ---

    def _money(self, amount_minor: int) -> str:
        currency = self.surveyed.statement.currency
        return f"{decimal_text(amount_minor, currency)} {currency}"

    def _refuse_reused_ids(self, entries: Sequence[BookedAmount]) -> None:
        """Some banks number entries by position, so that an id would make another payment a repeat."""
        wanted = {(self.day_of(entry.booked_on), entry.signed_minor) for entry in entries}
        by_bank_id = defaultdict(list)
        by_name = {entry.name: entry for entry in entries}
        for day_and_amount, booked in self._load_traits(by_name, wanted).items():
            for traits in booked.values():
                by_bank_id[day_and_amount, traits.bank_id].append((traits.payer, traits.text))
        for entry in self.read_ahead():
            day = self.day_of(entry.booked_on)
            bank_id, _, _ = _as_written(entry)
            namesakes = by_bank_id.get(((day, entry.signed_minor), bank_id))
            if not (bank_id and namesakes):
                continue
            exported = self._traits_of_exported(entry)
            if (exported.payer, exported.text) not in namesakes:
                raise Unreadable(
                    f"statement {self.surveyed.statement.statement_id} has an entry of"
                    f" {self._money(entry.signed_minor)} on {day} with the bank reference of a booked one but"
                    " another payer or text, and a statement between the two is missing",
                    "export that whole day with the days before and after it, and dismiss this file; if the"
                    " missing statement is only late, retry this file afterwards",
                )

    def _contradiction(self, exported: Segment, booked_minor: Sequence[int]) -> Unreadable:
        lacking = [*(Counter(booked_minor) - Counter(exported.amounts_minor)).elements()]
        named = ", ".join(map(self._money, lacking[:_NAMED_AT_MOST]))
        return Unreadable(
            f"statement {self.surveyed.statement.statement_id} lacks entries that are booked for"
            f" {exported.day} ({len(lacking)}, such as {named})",
            "export whole days again; if that is refused too, the bank has changed that day, so export only"
            " the days before and after it",
        )

    def _ambiguity(self, day: date, amount_minor: int, exported: int, booked: int) -> Unreadable:
        return Unreadable(
            f"statement {self.surveyed.statement.statement_id} has {exported} entries of"
            f" {self._money(amount_minor)} on {day} and Holdfast has booked {booked}, but no reference, payer"
            " or text shows which are new",
            "export that day in the format and detail in which it was first read, or only the rest of it;"
            " the other days can be exported alone",
        )


def _starts_after(row: Row, day: date) -> bool:
    return row["starts_at"] is not None and day < min(row["starts_at"].date(), row["last_day"])


def _as_written(entry: Entry) -> tuple[str, str, str]:
    """Return an entry's bank id, payer and text in the form of `Traits`."""
    first = entry.details[0] if entry.details else Detail()
    bank_id = entry.servicer_reference or entry.transaction_id or entry.reference
    return bank_id, comparable(first.debtor.account), comparable(text_of(first.text))
