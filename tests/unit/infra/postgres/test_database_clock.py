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
    """Three clocks that go together until a test steps one of them; an engine that nobody may ask."""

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

    def pass_(self, seconds: float) -> None:
        self.own += timedelta(seconds=seconds)
        self.database += timedelta(seconds=seconds)
        self.monotonic += seconds

    def look(self, *, answer_takes: float = 0) -> None:
        began = self.known.begin_look()
        emitted = self.database
        self.pass_(answer_takes)
        self.known.end_look(emitted, began)


def test_database_time_advances_between_reads_regardless_of_the_host_clock() -> None:
    clocks = Clocks(own=NOON - 10 * timedelta(minutes=1))
    clocks.look()
    clocks.pass_(5)
    assert clocks.known.now() == NOON + timedelta(seconds=5)


def test_database_clock_step_is_followed_at_the_next_read() -> None:
    clocks = Clocks()
    clocks.look()
    clocks.database -= HOUR
    clocks.look()
    assert clocks.known.now() == NOON - HOUR


def test_an_answer_that_took_long_changes_nothing() -> None:
    """A process that was suspended meanwhile would take a clock that is right for one that is behind."""
    clocks = Clocks()
    clocks.look()
    clocks.look(answer_takes=60)
    assert clocks.known.problem is None


@pytest.mark.parametrize(
    ("seconds", "agrees"), [(0, True), (30, True), (31, False), (-30, True), (-31, False)]
)
def test_a_clock_that_is_off_by_more_than_the_bound_is_a_problem(*, seconds: int, agrees: bool) -> None:
    clocks = Clocks(own=NOON + timedelta(seconds=seconds))
    clocks.look()
    assert (clocks.known.problem is None) is agrees
    assert clocks.known.offset_seconds == seconds


def test_the_problem_says_which_way_the_clock_is_off() -> None:
    clocks = Clocks(own=NOON - 10 * timedelta(minutes=1))
    clocks.look()
    assert clocks.known.problem == "this machine's clock is 600 s behind the database's"


def test_database_clock_that_jumps_ahead_is_not_trusted() -> None:
    clocks = Clocks()
    clocks.look()
    clocks.database += HOUR
    clocks.look()
    assert clocks.known.confirmed_until() == NOON + BOUND


def test_lagging_host_clock_confirms_time_elapsed_since_the_clocks_agreed() -> None:
    clocks = Clocks()
    clocks.look()
    clocks.own -= HOUR
    clocks.pass_(7 * 86_400)
    clocks.look()
    assert clocks.known.confirmed_until() == NOON + timedelta(days=7) + BOUND


def test_process_started_with_clock_skew_trusts_only_its_own_clock() -> None:
    """Nothing tells which of the two is wrong, so nothing may be early by either."""
    clocks = Clocks(database=NOON + HOUR)
    clocks.look()
    clocks.pass_(60)
    clocks.look()
    assert clocks.known.confirmed_until() == NOON + timedelta(seconds=60) + BOUND
