"""Parallel reads over several connections share one snapshot and end together."""

import time

import pytest
from sqlalchemy import Connection, Engine, text

from infra.postgres.spread import spread_over


def _count(connection: Connection) -> int:
    return int(connection.execute(text("SELECT count(*) FROM sweep_marks")).scalar_one())


def test_parallel_queries_all_see_the_snapshot_of_the_original_connection(engine: Engine) -> None:
    with engine.connect().execution_options(isolation_level="REPEATABLE READ") as connection:
        before = _count(connection)
        with engine.begin() as another:
            another.execute(text("INSERT INTO sweep_marks VALUES ('spread', clock_timestamp())"))
        with spread_over(connection, 2) as spread:
            assert spread.map([_count] * 4) == [before] * 4


def test_one_failure_cancels_the_running_queries(engine: Engine) -> None:
    """Otherwise stopping an audit would wait for its longest check."""

    def sleep(connection: Connection) -> None:
        connection.execute(text("SELECT pg_sleep(600)"))

    def be_stopped(connection: Connection) -> None:
        with spread_over(connection, 2) as spread:
            for _ in range(3):
                spread.submit(sleep)
            raise InterruptedError

    began = time.monotonic()
    with (
        engine.connect().execution_options(isolation_level="REPEATABLE READ") as connection,
        pytest.raises(InterruptedError),
    ):
        be_stopped(connection)
    assert time.monotonic() - began < 300
