"""
Pure rules that compare one day of a statement with what is booked for that day, by signed amounts.

Ids, references and formats change from one export to the next, and amounts do not. If 25.00 and -25.00 are
booked, a whole day with 25.00, -25.00 and 40.00 books only the 40.00. The comparison needs a statement that
spans all that is booked: one of several statements of a day may have equal amounts by chance.

Amounts are signed minor units, and times are the bank's.

A day counts as whole if the statement's period surrounds it, or if its balances span all that is booked for
it, so a camt.052 that grows during the day is compared too. A statement that opens with the booked closing
balance is a further part of the day if its start time or the next number says so. An entry that the bank has
dated before the statement's period is compared with the period's first day.
"""

from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from datetime import date, datetime, time, timedelta
from enum import Enum, auto
from itertools import accumulate, groupby, pairwise

from ledger.statement_order import in_order


class Match(Enum):
    """How a statement's day relates to the booked entries of that day."""

    # It has all of them, and any others are new.
    HAS_ALL = auto()
    # It is an earlier state of the day, so it has nothing new.
    HAS_SOME = auto()
    CONTRADICTS = auto()
    # It may be another part of the day, so amounts prove nothing.
    UNKNOWN = auto()


@dataclass(frozen=True, slots=True)
class Segment:
    """The entries that one statement has for one day, in its order, with the balances around them."""

    day: date
    opening_minor: int
    amounts_minor: Sequence[int]
    # These describe the whole statement. A time is None if the bank does not state it.
    sequence: int | None
    starts_at: datetime | None
    ends_at: datetime | None
    closes_on: date
    # Whether a later day's statement has these entries, so that their balances are not this day's.
    is_dated_back: bool = False

    @property
    def first_day(self) -> date:
        return self.day

    @property
    def last_day(self) -> date:
        return self.day

    @property
    def closing_minor(self) -> int:
        return self.opening_minor + sum(self.amounts_minor)

    @property
    def midnight(self) -> datetime:
        return datetime.combine(self.day, time())

    @property
    def starts_earlier(self) -> bool:
        return self.starts_at is not None and self.starts_at.date() < self.day

    @property
    def begins_day(self) -> bool:
        return self.starts_at is not None and self.starts_at <= self.midnight

    @property
    def begins_midday(self) -> bool:
        return self.starts_at is not None and self.starts_at.date() == self.day and not self.begins_day

    @property
    def ends_day(self) -> bool:
        return self.day < self.closes_on or (self.ends_at is not None and is_end_of_day(self.ends_at))


@dataclass(frozen=True, slots=True)
class Gap:
    """Consecutive entries of a day that are not booked, and the balance before them."""

    opening_minor: int
    amounts_minor: Sequence[int]


def is_end_of_day(instant: datetime) -> bool:
    return instant.time() >= time(23, 59)


def compare_day(
    exported: Segment, booked_minor: Sequence[int], stored: Sequence[Segment], *, has_booking_days: bool
) -> Match:
    """
    Compare a statement's day with the amounts that are booked for it.

    Args:
        exported: the day, from a statement that adds up.
        booked_minor: all amounts that are booked for the day.
        stored: those of them whose statements have balances.
        has_booking_days: False if the statement gives only value dates, which may lie outside its period.
    """
    has_all = Counter(booked_minor) <= Counter(exported.amounts_minor)
    eve = exported.day - timedelta(days=1)
    chain = in_order(stored, opening_minor=exported.opening_minor, opening_day=eve)
    if not (has_booking_days and exported.starts_earlier and exported.day < exported.closes_on):
        if any(_is_other_part(exported, other) for other in chain):
            return Match.UNKNOWN
        own = [
            other for other in chain if not (other.is_dated_back and other.closes_on <= exported.closes_on)
        ]
        if has_all and not (_spans(exported, chain) or _spans(exported, own)):
            return Match.UNKNOWN
        if not has_all and not (has_booking_days and _begins_alike(exported, chain)):
            return Match.UNKNOWN
    if has_all:
        return Match.HAS_ALL
    has_more = not Counter(exported.amounts_minor) <= Counter(booked_minor)
    # A later statement may have an entry that the bank has dated back to this day.
    has_later = any(other.closes_on > exported.closes_on for other in chain)
    return Match.CONTRADICTS if has_more or (exported.ends_day and not has_later) else Match.HAS_SOME


def _is_other_part(exported: Segment, other: Segment) -> bool:
    """Whether times or numbers put a stored statement before or after this one. Balances alone cannot."""
    follows = exported.opening_minor == other.closing_minor
    precedes = exported.closing_minor == other.opening_minor
    if exported.begins_midday and exported.starts_at is not None:
        is_later = follows if other.starts_at is None else other.starts_at < exported.starts_at
        if is_later:
            return True
    if other.begins_midday and other.starts_at and exported.ends_at and exported.ends_at <= other.starts_at:
        return True
    if exported.day < exported.closes_on:
        return False
    if follows and _is_next(other, exported) and not exported.begins_day:
        return True
    return precedes and _is_next(exported, other) and not (exported.ends_day or other.begins_day)


def _is_next(before: Segment, after: Segment) -> bool:
    return before.sequence is not None and before.sequence + 1 == after.sequence


def _is_unbroken(chain: Sequence[Segment]) -> bool:
    return all(before.closing_minor == after.opening_minor for before, after in pairwise(chain))


def _spans(exported: Segment, chain: Sequence[Segment]) -> bool:
    """Whether the balances put all stored statements of the day within this one."""
    is_whole = exported.begins_day and exported.ends_day
    if not chain:
        return is_whole
    opens_alike = exported.opening_minor == chain[0].opening_minor
    if opens_alike and (is_whole or _is_unbroken(chain)):
        return True
    # 25.00 and then -25.00, 25.00 are two statements, although the second seems to end with the first.
    follows = exported.opening_minor == chain[-1].closing_minor
    if follows and not exported.begins_day:
        return False
    closes_alike = exported.closing_minor == chain[-1].closing_minor
    if closes_alike and (is_whole or _is_unbroken(chain)):
        return True
    return find_gaps(exported, chain) is not None


def _begins_alike(exported: Segment, chain: Sequence[Segment]) -> bool:
    """Whether both this statement and the booked entries begin the day, so that one includes the other."""
    if not (chain and exported.begins_day and exported.opening_minor == chain[0].opening_minor):
        return False
    if not (exported.ends_day or _is_unbroken(chain)):
        return False
    if exported.starts_earlier or exported.opening_minor != chain[-1].closing_minor:
        return True
    # The booked entries net zero, and some banks give the whole day as the period of each of its statements.
    return exported.ends_day and not any(_is_next(other, exported) for other in chain)


def find_gaps(exported: Segment, stored: Sequence[Segment]) -> list[Gap] | None:
    """
    Return the entries before, between and after the stored statements; None if those are not among them.

    Of 25.00, 40.00, -40.00 and 10.00, the first and third are stored. The gaps open with 25.00 and 25.00.
    """
    for amounts_minor in _listing_orders(exported.amounts_minor):
        balances = [*accumulate(amounts_minor, initial=exported.opening_minor)]
        is_stored = _place(stored, amounts_minor, balances)
        if is_stored is None:
            continue
        runs = [[*run] for is_in, run in groupby(range(len(is_stored)), is_stored.__getitem__) if not is_in]
        return [Gap(balances[run[0]], amounts_minor[run[0] : run[-1] + 1]) for run in runs]
    return None


def _listing_orders(amounts_minor: Sequence[int]) -> Iterator[Sequence[int]]:
    """Yield the orders in which entries may have been booked: some banks list the newest first."""
    yield amounts_minor
    yield amounts_minor[::-1]


def _place(
    stored: Sequence[Segment], amounts_minor: Sequence[int], balances: Sequence[int]
) -> list[bool] | None:
    """Mark a run of entries for each stored statement, the longest first; None if one has no place."""
    positions = defaultdict(list)
    for position, balance in enumerate(balances):
        positions[balance].append(position)
    is_stored = [False] * len(amounts_minor)
    for segment in sorted(stored, key=lambda segment: -len(segment.amounts_minor)):
        size = len(segment.amounts_minor)
        wanted = sorted(segment.amounts_minor)
        for start in positions[segment.opening_minor]:
            run = slice(start, start + size)
            if not any(is_stored[run]) and sorted(amounts_minor[run]) == wanted:
                is_stored[run] = [True] * size
                break
        else:
            return None
    return is_stored


def may_share_entries(
    opening_minor: int, amounts_minor: Sequence[int], other_opening_minor: int, other_minor: Sequence[int]
) -> bool:
    """Whether two statements have an equal amount after an equal balance, so that it may be one entry."""
    return not _steps(opening_minor, amounts_minor).isdisjoint(_steps(other_opening_minor, other_minor))


def _steps(opening_minor: int, amounts_minor: Sequence[int]) -> set[tuple[int, int]]:
    steps: set[tuple[int, int]] = set()
    for ordered in _listing_orders(amounts_minor):
        steps.update(zip(accumulate(ordered, initial=opening_minor), ordered, strict=False))
    return steps
