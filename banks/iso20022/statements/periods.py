"""
Pure rules that divide a statement's period where it overlaps statements that are already stored.

Stored statements never change. So an export of 7 to 23 December that follows those of its first and last week
is stored as a statement of the days between, with the balances of those days.

Its id is then the range, such as `20261212..20261220`. Days without entries are stored in the same way, so an
export covers its quiet days even if it has nothing new. New entries of a covered day become further
statements of that day, one for each gap between its stored ones. An export that has pages, lacks a balance or
does not add up is not divided.
"""

from bisect import bisect_left
from collections import Counter
from collections.abc import Collection, Sequence
from dataclasses import dataclass
from datetime import date, timedelta
from typing import NamedTuple

_DAY = timedelta(days=1)


class Period(NamedTuple):
    """A range of days, both included."""

    first_day: date
    last_day: date


@dataclass(slots=True)
class Part:
    """Some days of a statement, with the totals of its entries so far; minor units."""

    period: Period
    # Whether stored statements cover all of these days.
    is_covered: bool
    statement_id: str = ""
    # The number and sum of the new entries, and the sum of those that were booked before.
    new: int = 0
    net_minor: int = 0
    known_minor: int = 0


@dataclass(slots=True)
class GapPart:
    """The new entries that fill one gap between the stored statements of a day."""

    part: Part
    opening_minor: int
    # The signed amounts that it still lacks.
    wanted: Counter[int]


def divide(period: Period, overlapping: Collection[Period], stored: Collection[Period]) -> list[Part]:
    """Cut a period wherever an overlapping statement begins or ends; `stored` includes adjoining ones."""
    last_days = {period.last_day}
    for other in overlapping:
        if period.first_day < other.first_day <= period.last_day:
            last_days.add(other.first_day - _DAY)
        if period.first_day <= other.last_day < period.last_day:
            last_days.add(other.last_day)
    ends = sorted(last_days)
    starts = [period.first_day, *(day + _DAY for day in ends[:-1])]
    by_first_day = sorted(stored)
    return [Part(part, _is_covered(part, by_first_day)) for part in map(Period, starts, ends, strict=True)]


def _is_covered(period: Period, by_first_day: Sequence[Period]) -> bool:
    uncovered = period.first_day
    for other in by_first_day:
        if other.first_day <= uncovered <= other.last_day:
            if other.last_day >= period.last_day:
                return True
            uncovered = other.last_day + _DAY
    return False


def part_of_new_entry(parts: Sequence[Part], day: date) -> Part:
    """Return the part that has this day, or else the nearest."""
    return parts[_position(parts, day)]


def part_of_repeat(parts: Sequence[Part], day: date) -> Part:
    """Return the part of an entry that was booked before: a covered one, whatever its value date."""
    position = _position(parts, day)
    if parts[position].is_covered:
        return parts[position]
    nearest_first = [*reversed(parts[:position]), *parts[position:]]
    return next((part for part in nearest_first if part.is_covered), parts[position])


def _position(parts: Sequence[Part], day: date) -> int:
    return min(bisect_left(parts, day, key=lambda part: part.period.last_day), len(parts) - 1)
