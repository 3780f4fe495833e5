"""A thread that asks every few seconds whether the database takes writes, also where nothing else asks."""

import threading
import time
from contextlib import ExitStack

from sqlalchemy import Connection, Engine
from sqlalchemy.exc import SQLAlchemyError

from infra.postgres.client_deadlines import most_overdue_seconds
from infra.postgres.probe import must_take_writes
from infra.postgres.revisions import schema_problem
from infra.rabbitmq.availability import Availability
from workers.failures import OUTAGES, classify_failure, describe_failure

_ASK_SECONDS = 5.0
# Asking has a deadline of five seconds for each step, and connecting another five for each host.
_OLD_SECONDS = 20.0
# A wait ends at its deadline; one that lasts so much longer never will.
OVERDUE_SECONDS = 30.0


class DatabaseWatch:
    """
    Knows whether the database takes writes, and closes the process while it does not.

    Whoever asks it gets the last answer and waits for nothing.
    """

    def __init__(self, engine: Engine, availability: Availability, stopping: threading.Event) -> None:
        self._engine = engine
        self._availability = availability
        self._stopping = stopping
        self._problem: str | None = None
        self._answered_at = time.monotonic()

    @property
    def problem(self) -> str | None:
        """What keeps the database from being worked with, in a sentence; None where nothing does."""
        silent_seconds = time.monotonic() - self._answered_at
        if silent_seconds > _OLD_SECONDS:
            return f"the database has not answered for {silent_seconds:.0f} s"
        return self._problem

    def run(self) -> None:
        """Ask until the process stops."""
        with ExitStack() as waiting:
            closed = False
            while not self._stopping.is_set():
                cause = self._ask()
                if cause is not None and not closed:
                    waiting.enter_context(self._availability.suspended(cause))
                elif cause is None:
                    waiting.close()
                closed = cause is not None
                self._stopping.wait(_ASK_SECONDS)

    def _ask(self) -> str | None:
        """Return what the outage is, if there is one."""
        cause = problem = None
        try:
            with self._engine.connect() as connection:
                problem = schema_problem(connection)
                must_take_writes(connection)
        except SQLAlchemyError as error:
            # A lock that was not had in time says that the database lives.
            if classify_failure(error) in OUTAGES:
                cause = describe_failure(error)
                problem = f"the database takes no writes ({cause})"
        self._problem, self._answered_at = problem, time.monotonic()
        return cause


def overdue() -> str | None:
    """What waits for the database for longer than any wait may, in a sentence; None where nothing does."""
    seconds = most_overdue_seconds()
    return f"a statement has waited {seconds:.0f} s past its deadline" if seconds > OVERDUE_SECONDS else None


def reads_nothing(connection: Connection) -> None:
    """Ask only for an answer."""
    connection.exec_driver_sql("SELECT 1")
