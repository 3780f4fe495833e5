"""An account's history, cut at random into the statements and pages that a bank might deliver."""

from dataclasses import dataclass, replace
from datetime import date, timedelta
from enum import Enum, auto
from itertools import pairwise
from random import Random

from tests.workflow_support.iso_files import DAY

_CREDITS = [("ACME-100001", 25), ("ACME-100001", 25), ("ACME-100002", 25), ("ACME-100003", 40)]
_DEBITS = [("Sweep", -25), ("Sweep", -25), ("Sweep", -40)]


class Scenario(Enum):
    # Downloads of any periods. There are only credits, so no balance recurs.
    WINDOWS = auto()
    # The same with debits: files that look alike may be copies, or follow each other.
    RECURRING_BALANCES = auto()
    # Numbered statements that follow each other, some of them delivered twice with other page breaks.
    STATEMENTS = auto()
    # The same with debits.
    RECURRING_STATEMENTS = auto()
    # Ever longer downloads, each with a number of its own, in which later entries may be listed first.
    BACK_VALUED = auto()


@dataclass(frozen=True)
class Booking:
    """One movement of money. Only the test knows `serial`; equal bookings look the same in a file."""

    serial: int
    booked_on: date
    value_date: date
    text: str
    amount: int

    @property
    def key(self):
        return f"{self.value_date} {self.text} {self.amount}"


@dataclass(frozen=True)
class Page:
    number: int
    page: int
    is_first: bool
    is_last: bool
    first_day: date
    last_day: date
    opening: int
    closing: int
    bookings: tuple[Booking, ...]


def cut(seed, scenario):
    """Return files, each a list of pages, in the order of delivery. Together they show the whole history."""
    random = Random(seed)  # noqa: S311 - repeatable test data
    history = _history(random, scenario)
    ends = sorted({0, len(history), *random.sample(range(1, len(history)), random.randint(1, 3))})
    if scenario is Scenario.BACK_VALUED:
        periods = [(0, end, number) for number, end in enumerate(ends[1:], start=1)]
    elif scenario in (Scenario.STATEMENTS, Scenario.RECURRING_STATEMENTS):
        periods = [(start, end, number) for number, (start, end) in enumerate(pairwise(ends), start=1)]
        periods += random.choices(periods, k=2)
    else:
        more = [sorted(random.sample(range(len(history) + 1), 2)) for _ in range(random.randint(1, 3))]
        # The numbers say nothing about the order, and no two follow each other.
        periods = [(start, end, 2 * n + 1) for n, (start, end) in enumerate([*pairwise(ends), *more])]
    files = []
    for start, end, number in periods:
        pages = _pages(random, history, slice(start, end), number, scenario)
        # One page of a reordered download can't be told from the sequel of another download.
        is_one_file = scenario is Scenario.BACK_VALUED or random.random() < 0.5
        files += [pages] if is_one_file else [[page] for page in pages]
    random.shuffle(files)
    return files


def _history(random, scenario):
    has_debits = scenario in (Scenario.RECURRING_BALANCES, Scenario.RECURRING_STATEMENTS)
    day = DAY - timedelta(days=4)
    history = []
    for serial in range(random.randint(4, 10)):
        day = min(DAY, day + timedelta(days=random.random() < 0.15))
        booking = Booking(serial, day, day, *random.choice(_CREDITS + _DEBITS * has_debits))
        history.append(replace(booking, value_date=day - timedelta(days=random.random() < 0.25)))
    return history


def _pages(random, history, period, number, scenario):
    bookings = history[period]
    days = bookings[0].booked_on, bookings[-1].booked_on
    if scenario is Scenario.BACK_VALUED:
        bookings = sorted(bookings, key=lambda booking: booking.value_date)
    balance = 100 + sum(booking.amount for booking in history[: period.start])
    breaks = random.sample(range(1, len(bookings)), min(len(bookings) - 1, random.choice([0, 0, 1, 2])))
    pages = []
    for page, (start, end) in enumerate(pairwise([0, *sorted(breaks), len(bookings)]), start=1):
        shown = tuple(bookings[start:end])
        closing = balance + sum(booking.amount for booking in shown)
        pages.append(Page(number, page, start == 0, end == len(bookings), *days, balance, closing, shown))
        balance = closing
    return pages
