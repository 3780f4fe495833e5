"""Decide which transactions overlap, instead of leaving it to chance."""

import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from importlib import import_module
from typing import Any
from unittest.mock import patch

from sqlalchemy import Connection, Engine, text

from tests.workflow_support.child_processes import wait_until

TIMEOUT_SECONDS = 90.0


def side_by_side(*acts: Callable[[], Any]) -> list[Any]:
    """Run the actions concurrently, each in a thread; return their results, or re-raise an exception."""
    barrier = threading.Barrier(len(acts))

    def act_at_once(act: Callable[[], Any]) -> Any:
        barrier.wait(TIMEOUT_SECONDS)
        return act()

    with ThreadPoolExecutor(len(acts)) as pool:
        started = [pool.submit(act_at_once, act) for act in acts]
        return [future.result(TIMEOUT_SECONDS) for future in started]


@contextmanager
def locked(engine: Engine, statement: str, **values: object) -> Iterator[Connection]:
    """Hold the locks that a statement takes for the length of the block."""
    with engine.begin() as connection:
        connection.execute(text(statement), values)
        yield connection


def met_at_a_lock(
    engine: Engine,
    statement: str,
    *acts: Callable[[], Any],
    meanwhile: Callable[[], Any] = lambda: None,
    **values: object,
) -> list[Any]:
    """
    Run all acts until they block on a lock, call `meanwhile`, then release the lock.

    Every act has thus started and done its first reads before any of them can finish.
    """
    with ThreadPoolExecutor(len(acts)) as pool:
        with locked(engine, statement, **values):
            started = [pool.submit(act) for act in acts]
            wait_for_waiters(engine, len(acts))
            meanwhile()
        return [future.result(TIMEOUT_SECONDS) for future in started]


def while_paused(engine: Engine, at: str, first: Callable[[], Any], second: Callable[[], Any]) -> None:
    """
    Pause `first` within its transaction, run `second`, and resume `first` once `second` blocks or ends.

    `at` is the dotted name of the function at whose call `first` pauses. Whatever `second` reads without
    blocking, it sees without the changes of `first`.
    """
    came = threading.Event()
    go_on = threading.Event()
    module, _, name = at.rpartition(".")
    function = getattr(import_module(module), name)

    def pause(*arguments: Any, **named: Any) -> Any:
        if not came.is_set():
            came.set()
            assert go_on.wait(TIMEOUT_SECONDS)
        return function(*arguments, **named)

    with patch(at, pause), ThreadPoolExecutor(2) as pool:
        begun = pool.submit(first)
        assert came.wait(TIMEOUT_SECONDS), f"the first never came to {at}"
        beside = pool.submit(second)
        try:
            wait_for_waiters(engine, 1, unless=beside.done)
        finally:
            go_on.set()
        begun.result(TIMEOUT_SECONDS)
        beside.result(TIMEOUT_SECONDS)


def wait_for_waiters(engine: Engine, count: int, *, unless: Callable[[], bool] = lambda: False) -> None:
    """Wait until the given number of transactions are blocked on a lock."""
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not unless():
        with engine.connect() as connection:
            waiting = connection.execute(
                text("""
                    SELECT count(*) FROM pg_stat_activity
                    WHERE datname = current_database() AND wait_event_type = 'Lock'
                """)
            ).scalar_one()
        if waiting >= count:
            return
        assert time.monotonic() < deadline, f"{waiting} of {count} transactions came to the lock"
        time.sleep(0.01)


def wait_for_autovacuum(engine: Engine) -> None:
    """
    Wait until no automatic ANALYZE is older than what has been committed.

    The chain and the rollup stop at the oldest open transaction id, in whichever database of the server.
    """
    running = text(
        "SELECT 1 FROM pg_stat_activity WHERE backend_type = 'autovacuum worker' AND backend_xid IS NOT NULL"
    )
    with engine.connect().execution_options(isolation_level="AUTOCOMMIT") as connection:
        wait_until(lambda: not connection.scalar(running), "autovacuum has committed")
