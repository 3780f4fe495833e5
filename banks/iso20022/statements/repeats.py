"""
Pure rules that tell whether an entry with a new bank id may repeat a booked one of the same day and amount.

A whole day of 25.00, 40.00 and 10.00 is booked, and its middle part comes again under new ids. Nothing shows
that this 40.00 is a second one, so the file is refused. Amounts are minor units, and times are the bank's.

Parts of days, pages, camt.054 and statements without balances are checked like this. With 25.00 and 40.00
booked, from 100.00 to 165.00, a new 40.00 is:

- booked if its statement begins when the booked one has ended, or if its balances continue the booked ones or
  fill a gap, such as 165.00 to 205.00;
- booked if it is on another page of the same statement, or the numbers show that a statement between them is
  missing, unless it has the booked entry's own balances;
- refused if it has other balances, such as 125.00 to 165.00;
- if either file has no balances, or a balance recurs: booked if its payer, text, end-to-end id, time or value
  date differs, and refused if only the bank's ids do.

A part that operators add is also refused if it has new entries, lacks booked ones of its days, and its
balances do not follow from the stored ones.
"""

from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Sequence
from dataclasses import dataclass
from datetime import date, datetime, time
from enum import Enum, auto
from typing import Final, NamedTuple

# It ends the reason for refusing a file that two operators may have read anyway.
READ_ANYWAY: Final = "if the bank shows both, two operators run `holdfast bank files read-anyway`"


class Doubt(Enum):
    """Which entries of two statements may be the same, given that they have one day and amount."""

    NONE = auto()
    # Those that differ in nothing but the bank's ids.
    LOOKALIKES = auto()
    ALL = auto()


@dataclass(frozen=True, slots=True)
class Header:
    """What places a statement or page among the others; None where the bank does not state it."""

    statement_id: str
    first_day: date
    last_day: date
    starts_at: datetime | None
    ends_at: datetime | None
    sequence: int | None
    # For a page of a statement that is not complete: the bank's id of that statement.
    page_of: str | None
    page: int
    opening_minor: int | None
    closing_minor: int | None
    net_minor: int

    @property
    def has_no_balance(self) -> bool:
        return self.opening_minor is None and self.closing_minor is None

    @property
    def adds_up(self) -> bool:
        return self.opening_minor is not None and self.opening_minor + self.net_minor == self.closing_minor

    @property
    def begins_day(self) -> bool:
        return self.starts_at is not None and self.starts_at <= datetime.combine(self.last_day, time())


class Neighbours:
    """The place of a new statement among the stored ones of its account."""

    def __init__(self, new: Header, stored: Collection[Header]) -> None:
        self._new = new
        earlier = [other for other in stored if other.last_day <= new.last_day]
        later = [other for other in stored if other.last_day >= new.last_day]
        self._before = _chained(new.opening_minor, earlier, is_backwards=True)
        self._after = _chained(new.closing_minor, later, is_backwards=False)

    def is_apart_from(self, other: Header) -> bool:
        """Whether times, or numbers together with balances, put a stored statement before or after it."""
        new = self._new
        if _ends_before(other, new) or _ends_before(new, other):
            return True
        if new.sequence is None or other.sequence is None or _share_a_time(new, other):
            return False
        # Some banks number each download, and a day that nets zero ends with the balance of its first page.
        if not (new.adds_up and other.adds_up) or (new.page_of is not None and new.begins_day):
            return False
        if other.sequence < new.sequence:
            return other.statement_id in self._before
        return other.sequence > new.sequence and other.statement_id in self._after

    def doubt_about(self, other: Header, share_a_step: Callable[[], bool]) -> Doubt:
        """
        Return the doubt about a stored statement that `is_apart_from` has not cleared.

        `share_a_step` says whether both have an equal amount after an equal balance.
        """
        new = self._new
        if not (new.adds_up and other.adds_up):
            return self._doubt_without_steps(other)
        if self._adjoins(other):
            # After 25.00 and -25.00, the first 25.00 seems to continue the balance too.
            return Doubt.LOOKALIKES if share_a_step() else Doubt.NONE
        if share_a_step():
            return Doubt.ALL
        if _are_other_pages(new, other):
            return Doubt.NONE
        if not _share_a_day(new, other):
            # One of them has dated the entry back.
            return Doubt.LOOKALIKES
        return Doubt.NONE if _skips_a_number(new, other) and not _share_a_time(new, other) else Doubt.ALL

    def _doubt_without_steps(self, other: Header) -> Doubt:
        new = self._new
        if _are_other_pages(new, other):
            return Doubt.NONE if new.page_of == other.page_of else Doubt.LOOKALIKES
        if new.has_no_balance or other.has_no_balance:
            return Doubt.LOOKALIKES
        if _share_an_end(new, other):
            return Doubt.LOOKALIKES if self._adjoins(other) else Doubt.ALL
        if self._adjoins(other):
            return Doubt.NONE
        has_other_number = None not in (new.sequence, other.sequence) and new.sequence != other.sequence
        return Doubt.LOOKALIKES if has_other_number or not _share_a_day(new, other) else Doubt.ALL

    def _adjoins(self, other: Header) -> bool:
        return other.statement_id in self._before or other.statement_id in self._after


def _chained(balance_minor: int | None, stored: Iterable[Header], *, is_backwards: bool) -> set[str]:
    """Return the ids of the statements that lead to a balance, or continue it."""
    by_near_end = defaultdict(list)
    for other in stored:
        by_near_end[other.closing_minor if is_backwards else other.opening_minor].append(other)
    by_near_end.pop(None, None)
    chained = by_near_end.pop(balance_minor, [])
    for other in chained:
        if other.adds_up:
            chained += by_near_end.pop(other.opening_minor if is_backwards else other.closing_minor, [])
    return {other.statement_id for other in chained}


def _ends_before(first: Header, second: Header) -> bool:
    """Whether one ends before the other begins. A start at midnight may be a date, which banks choose."""
    if first.ends_at is None or second.starts_at is None or second.starts_at.time() == time():
        return False
    return first.ends_at <= second.starts_at


def _share_a_time(new: Header, other: Header) -> bool:
    """Whether their periods overlap. Equal ones do not count: some banks give each part the whole day's."""
    if new.starts_at is None or new.ends_at is None or other.starts_at is None or other.ends_at is None:
        return False
    if (new.starts_at, new.ends_at) == (other.starts_at, other.ends_at):
        return False
    return new.starts_at < other.ends_at and other.starts_at < new.ends_at


def _share_a_day(new: Header, other: Header) -> bool:
    return new.first_day <= other.last_day and other.first_day <= new.last_day


def _share_an_end(new: Header, other: Header) -> bool:
    opens_alike = new.opening_minor is not None and new.opening_minor == other.opening_minor
    closes_alike = new.closing_minor is not None and new.closing_minor == other.closing_minor
    return opens_alike or closes_alike


def _are_other_pages(new: Header, other: Header) -> bool:
    """Whether they may be two pages of one statement; some banks give each page another id."""
    return (
        None not in (new.page_of, other.page_of) and new.last_day == other.last_day and new.page != other.page
    )


def _skips_a_number(new: Header, other: Header) -> bool:
    """Whether a statement between them is missing, which explains why their balances do not meet."""
    return new.sequence is not None and other.sequence is not None and abs(new.sequence - other.sequence) > 1


class Appearance(NamedTuple):
    """What an entry shows beside its day, amount and the bank's ids; empty where it shows nothing."""

    payer: str
    reference: str
    text: str
    end_to_end_id: str
    booked_at: str
    value_date: str


class Lookalikes:
    """An index of entries with one day and amount. A field that either of two entries lacks is ignored."""

    def __init__(self, booked: Iterable[Appearance]) -> None:
        self._by_fields: dict[frozenset[int], list[Appearance]] = defaultdict(list)
        for appearance in booked:
            self._by_fields[_given(appearance)].append(appearance)
        self._values: dict[tuple[frozenset[int], frozenset[int]], set[Sequence[str]]] = {}

    def __contains__(self, appearance: Appearance) -> bool:
        given = _given(appearance)
        for fields, booked in self._by_fields.items():
            common = fields & given
            if (fields, common) not in self._values:
                self._values[fields, common] = {_values_of(other, common) for other in booked}
            if _values_of(appearance, common) in self._values[fields, common]:
                return True
        return False


def _given(appearance: Appearance) -> frozenset[int]:
    return frozenset(position for position, value in enumerate(appearance) if value)


def _values_of(appearance: Appearance, fields: Collection[int]) -> Sequence[str]:
    return tuple(value for position, value in enumerate(appearance) if position in fields)
