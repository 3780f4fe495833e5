"""How a process extrapolates the database's time, and when it trusts it."""

from dataclasses import dataclass
from datetime import UTC, datetime, timedelta

import pytest
from sqlalchemy import create_engine

from infra.postgres.clock import DatabaseClock

NOON = datetime(2026, 11, 23, 12, tzinfo=UTC)
BOUND = timedelta(seconds=30)
HOUR = timedelta(hours=1)


@dataclass
class Clocks:
    """Host, database and monotonic clocks that advance together unless a test steps one. Never connects."""

    own: datetime = NOON
    database: datetime = NOON
    monotonic: float = 1_000.0

    def __post_init__(self) -> None:
        self.known = DatabaseClock(
            create_engine("postgresql+psycopg://nobody@127.0.0.1:1/nothing"),
            max_offset_seconds=BOUND.total_seconds(),
            machine_time=self.own_seconds,
            monotonic=lambda: self.monotonic,
        )

    def own_seconds(self) -> float:
        return self.own.timestamp()

    def advance(self, seconds: float) -> None:
        self.own += timedelta(seconds=seconds)
        self.database += timedelta(seconds=seconds)
        self.monotonic += seconds

    def read_database_time(self, *, answer_takes: float = 0) -> None:
        began = self.known.begin_look()
        database_time = self.database
        self.advance(answer_takes)
        self.known.end_look(database_time, began)


def test_database_time_advances_between_reads_regardless_of_the_host_clock() -> None:
    clocks = Clocks(own=NOON - 10 * timedelta(minutes=1))
    clocks.read_database_time()
    clocks.advance(5)
    assert clocks.known.now() == NOON + timedelta(seconds=5)


def test_jump_of_the_database_clock_is_adopted_at_the_next_reading() -> None:
    clocks = Clocks()
    clocks.read_database_time()
    clocks.database -= HOUR
    clocks.read_database_time()
    assert clocks.known.now() == NOON - HOUR


def test_slow_clock_query_is_not_reported_as_clock_skew() -> None:
    """A process suspended during the query would otherwise conclude that a correct clock is behind."""
    clocks = Clocks()
    clocks.read_database_time()
    clocks.read_database_time(answer_takes=60)
    assert clocks.known.problem is None


@pytest.mark.parametrize(
    ("seconds", "agrees"), [(0, True), (30, True), (31, False), (-30, True), (-31, False)]
)
def test_clock_offset_above_the_limit_is_reported(*, seconds: int, agrees: bool) -> None:
    clocks = Clocks(own=NOON + timedelta(seconds=seconds))
    clocks.read_database_time()
    assert (clocks.known.problem is None) is agrees
    assert clocks.known.offset_seconds == seconds


def test_clock_problem_states_the_direction_of_the_offset() -> None:
    clocks = Clocks(own=NOON - 10 * timedelta(minutes=1))
    clocks.read_database_time()
    assert clocks.known.problem == "this machine's clock is 600 s behind the database's"


def test_confirmed_time_does_not_advance_when_the_database_clock_jumps_ahead() -> None:
    clocks = Clocks()
    clocks.read_database_time()
    clocks.database += HOUR
    clocks.read_database_time()
    assert clocks.known.confirmed_until() == NOON + BOUND


def test_confirmed_time_keeps_advancing_after_the_host_clock_is_set_back() -> None:
    clocks = Clocks()
    clocks.read_database_time()
    clocks.own -= HOUR
    clocks.advance(7 * 86_400)
    clocks.read_database_time()
    assert clocks.known.confirmed_until() == NOON + timedelta(days=7) + BOUND


def test_confirmed_time_follows_the_host_clock_if_the_database_starts_ahead() -> None:
    """The process cannot know which clock is wrong, so a deadline must have passed on both clocks."""
    clocks = Clocks(database=NOON + HOUR)
    clocks.read_database_time()
    clocks.advance(60)
    clocks.read_database_time()
    assert clocks.known.confirmed_until() == NOON + timedelta(seconds=60) + BOUND
