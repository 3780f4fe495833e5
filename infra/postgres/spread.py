"""Parallel reads over several connections that share one snapshot."""

import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from queue import SimpleQueue
from typing import Any, Final

import psycopg
from sqlalchemy import Connection, text

from infra.postgres.client_deadlines import PING_SECONDS
from infra.postgres.engine import lift_time_outs

_ASK_SECONDS: Final = 0.2
_WAIT_FOR_OTHERS: Final = text("SET LOCAL idle_in_transaction_session_timeout = 0")


class Spread:
    """Runs tasks in parallel, each on the next free connection of a shared snapshot."""

    def __init__(self, connections: Sequence[Connection], pool: ThreadPoolExecutor) -> None:
        self._pool = pool
        # Fetched up front: a lost connection no longer exposes its driver connection.
        self._drivers = [connection.connection.driver_connection for connection in connections]
        self._free: SimpleQueue[Connection] = SimpleQueue()
        for connection in connections:
            self._free.put(connection)
        self._begun: list[Future[Any]] = []

    def submit[Read](self, task: Callable[[Connection], Read]) -> Future[Read]:
        future = self._pool.submit(self._execute, task)
        self._begun.append(future)
        return future

    def map[Read](self, tasks: Iterable[Callable[[Connection], Read]]) -> list[Read]:
        """Submit the tasks in order and return their results."""
        futures = [self.submit(task) for task in tasks]
        return [future.result() for future in futures]

    def end(self) -> None:
        """Drop pending tasks and cancel running statements until every task has ended."""
        self._pool.shutdown(wait=False, cancel_futures=True)
        while not all(future.done() for future in self._begun):
            for driver in self._drivers:
                # If the server is gone, each session notices by itself.
                with suppress(psycopg.Error):
                    if isinstance(driver, psycopg.Connection):
                        driver.cancel_safe(timeout=PING_SECONDS)
            time.sleep(_ASK_SECONDS)

    def _execute[Read](self, task: Callable[[Connection], Read]) -> Read:
        connection = self._free.get()
        try:
            return task(connection)
        finally:
            self._free.put(connection)


@contextmanager
def spread_over(connection: Connection, count: int) -> Iterator[Spread]:
    """Open `count` connections that share the snapshot of `connection`, which must be in REPEATABLE READ.

    If the block or a task fails, the running statements are cancelled.
    """
    with ExitStack() as leaving:
        snapshot = connection.execute(text("SELECT pg_export_snapshot()")).scalar_one()
        # The snapshot lasts as long as this transaction, and so does what is read for it.
        connection.execute(_WAIT_FOR_OTHERS)
        connections = []
        for _ in range(count):
            other = leaving.enter_context(connection.engine.connect())
            # Closed without a rollback: it only reads, and after an error the server may have ended it.
            leaving.callback(other.invalidate)
            other.execution_options(isolation_level="REPEATABLE READ", postgresql_readonly=True)
            # The snapshot id comes from the server; this statement takes no bind parameter.
            other.exec_driver_sql(f"SET TRANSACTION SNAPSHOT '{snapshot}'")
            other.execute(_WAIT_FOR_OTHERS)
            lift_time_outs(other)
            connections.append(other)
        with ThreadPoolExecutor(count) as pool:
            spread = Spread(connections, pool)
            try:
                yield spread
            except BaseException:
                spread.end()
                raise
