"""A thread that checks every few seconds that the database accepts writes, even in an idle process."""

import threading
import time
from contextlib import ExitStack

from sqlalchemy import Engine
from sqlalchemy.exc import SQLAlchemyError

from infra.outages import Outage, cause_of
from infra.postgres.client_deadlines import most_overdue_seconds
from infra.postgres.clock import DatabaseClock
from infra.postgres.probe import probe_writes
from infra.postgres.rollup_horizon import foreign_ledger_problem
from infra.rabbitmq.availability import Availability
from workers.runtime.failures import OUTAGES, classify_failure, describe_failure

_ASK_SECONDS = 5.0
# The probe for a full disk writes 16 KiB of WAL, and a busy process finds out by its own transactions.
_ROOM_SECONDS = 60.0
# A check has a deadline of five seconds per step, and connecting has another five per host.
_OLD_SECONDS = 20.0
# A wait that is this far past its deadline is hung.
OVERDUE_SECONDS = 30.0


class DatabaseWatch:
    """
    Tracks whether the database accepts writes, and suspends the process while it does not.

    Callers get the last result and never block. Only a watch that `probes_disk` finds a full disk before the
    process has work that fails. Each check gives `clock` a reading, so skew shows while no messages arrive.
    """

    def __init__(
        self,
        engine: Engine,
        availability: Availability,
        stopping: threading.Event,
        *,
        clock: DatabaseClock | None = None,
        probes_disk: bool = False,
    ) -> None:
        self._engine = engine
        self._availability = availability
        self._stopping = stopping
        self._clock = clock
        self._problem: str | None = None
        self._outage = Outage("database")
        self._probes_disk = probes_disk
        self._answered_at = self._ask_for_room_at = time.monotonic()

    @property
    def problem(self) -> str | None:
        """The reason why the database is unusable; None if it is usable."""
        silent_seconds = time.monotonic() - self._answered_at
        if silent_seconds > _OLD_SECONDS:
            return f"the database has not answered for {silent_seconds:.0f} s"
        return self._problem

    def run(self) -> None:
        """Check the database until the process stops."""
        with ExitStack() as waiting:
            closed = False
            while not self._stopping.is_set():
                cause = self._ask()
                if cause is not None and not closed:
                    waiting.enter_context(self._availability.suspended(cause))
                elif cause is None:
                    waiting.close()
                    self._outage.end()
                closed = cause is not None
                self._stopping.wait(_ASK_SECONDS)

    def _ask(self) -> str | None:
        """Check that the database is usable and accepts writes; return the cause of an outage, or None."""
        cause = problem = None
        is_room_due = self._probes_disk and time.monotonic() >= self._ask_for_room_at
        needs_room = is_room_due or not self._availability.open
        try:
            with probe_writes(self._engine, needs_room=needs_room, clock=self._clock) as connection:
                if needs_room:
                    self._ask_for_room_at = time.monotonic() + _ROOM_SECONDS
                # The same address may lead to another cluster after a switchover.
                cause = problem = foreign_ledger_problem(connection)
        except SQLAlchemyError as error:
            # A lock timeout shows that the database is up.
            if classify_failure(error) in OUTAGES:
                self._outage.record(cause_of(error))
                cause = describe_failure(error)
                problem = f"the database does not accept writes ({cause})"
        answered_at = time.monotonic()
        self._problem = problem
        self._answered_at = answered_at
        return cause


def overdue() -> str | None:
    """Describe a statement that is hung far past its deadline; None if there is none."""
    seconds = most_overdue_seconds()
    return f"a statement has waited {seconds:.0f} s past its deadline" if seconds > OVERDUE_SECONDS else None
