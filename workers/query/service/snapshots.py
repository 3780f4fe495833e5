"""
Read snapshots for answers, on the primary or on a replica with bounded lag.

The primary's WAL position and running transactions are sampled: every second if there is a replica, and
otherwise when a snapshot needs it. A replica's snapshot is as of the newest sample that the replica has
replayed, determined by WAL position and not by a clock.
If a server refuses to report WAL positions, as Aurora does, the lag is unknown and the primary answers.
"""

import math
import threading
import time
from collections import deque
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any, Final

import structlog
from sqlalchemy import Connection, Engine, TextClause, text
from sqlalchemy.exc import DBAPIError, SQLAlchemyError

from accounting.journal.chain import find_link_before
from infra.observability.metrics import ANSWERS_AGE_SECONDS
from infra.postgres.polling import poll
from infra.postgres.sqlstates import describe
from schemas.answers import Position
from workers.query.service.decisions import SAMPLES_KEPT, newest_settled
from workers.runtime.errors import ReplicaLagging
from workers.runtime.failures import is_unavailable

log = structlog.get_logger(__name__)

_LOOK_SECONDS: Final = 1.0
# A sample settles its own time only if no transaction is running, so an earlier one must be at hand.
_IDLE_LOOK_SECONDS: Final = 10.0

# Vacuums and index builds run long and book nothing, so they are excluded. Any other transaction may book.
_RUNNING: Final = text("""
    SELECT statement_timestamp(), array_agg(running.virtualtransaction) FROM pg_locks AS running
    JOIN pg_stat_activity AS session ON session.pid = running.pid AND session.datname = current_database()
    WHERE running.locktype = 'virtualxid' AND running.mode = 'ExclusiveLock'
      AND running.pid <> pg_backend_pid()
      AND NOT EXISTS (SELECT FROM pg_locks AS tidying
                      WHERE tidying.pid = running.pid AND tidying.mode = 'ShareUpdateExclusiveLock')
""")
# The time is the statement's start, so every commit up to it precedes the WAL position.
_POSITION: Final = text("""
    SELECT statement_timestamp(), pg_is_in_recovery(),
           CASE WHEN NOT pg_is_in_recovery() THEN pg_current_wal_insert_lsn() - '0/0' END
""")
# A function's privilege is checked even in a branch that is not taken, so this statement does not name it.
_NO_POSITION: Final = text("SELECT statement_timestamp(), pg_is_in_recovery(), NULL")
_REPLAYED: Final = text("""
    SELECT pg_is_in_recovery(), CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() - '0/0' END
""")
_IS_STANDBY: Final = text("SELECT pg_is_in_recovery()")
# How servers refuse a WAL function: not supported, no privilege, no such function, wrong `wal_level`.
_REFUSALS: Final = frozenset({"0A000", "42501", "42883", "55000"})


@dataclass(frozen=True, slots=True)
class _Mark:
    """
    A sample of the primary's WAL position.

    Commits up to `at` precede `lsn`. Nothing more can be booked for a time up to `settled`.
    """

    at: datetime
    lsn: int | None
    settled: datetime | None


@dataclass(frozen=True, slots=True)
class Snapshot:
    """
    A consistent view of the books; `connection` reads only this view.

    The view includes every commit up to `as_of`. Nothing more can be booked for a time before `settled`.
    """

    connection: Connection
    now: datetime
    as_of: datetime
    settled: datetime | None
    _positions: dict[datetime, Position] = field(default_factory=dict)

    def position(self, at: datetime) -> Position:
        """Return the newest link of the hash chain whose postings were all booked by `at`."""
        if at not in self._positions:
            link, hash_ = find_link_before(self.connection, at)
            self._positions[at] = Position(link=link, hash=hash_.hex())
        return self._positions[at]


class Snapshots:
    """
    Opens snapshots on `reading`, which is the primary itself or a replica of it.

    Args:
        primary: the engine for writes.
        reading: the engine that answers are read from.
        max_age_seconds: the maximum replica lag; beyond it, no request is answered.
    """

    def __init__(self, primary: Engine, reading: Engine, *, max_age_seconds: float) -> None:
        self._primary = primary
        self._reading = reading
        self._max_age_seconds = max_age_seconds
        self._samples: deque[tuple[datetime, frozenset[str]]] = deque()
        self._marks: deque[_Mark] = deque()
        self._looking = threading.Lock()
        # When the newest sample becomes too old for a snapshot; never, while nothing watches.
        self._stale_at = math.inf

    def watch(self, stopping: threading.Event) -> None:
        """Sample the primary until the process stops."""
        while not stopping.is_set():
            # Other users of the primary report the outage; meanwhile answers grow stale.
            with suppress(SQLAlchemyError):
                self._refresh()
            stopping.wait(_IDLE_LOOK_SECONDS if self._reading is self._primary else _LOOK_SECONDS)

    def _refresh(self) -> None:
        """Take a sample, unless another thread is doing so. Raises only if the primary is unavailable."""
        if not self._looking.acquire(blocking=False):
            return
        try:
            self.look()
        except SQLAlchemyError as error:
            log.debug("primary_not_looked_at", error=type(error).__name__)
            if is_unavailable(error):
                raise
        finally:
            self._stale_at = time.monotonic() + _LOOK_SECONDS
            self._looking.release()

    def look(self) -> None:
        """Sample the primary's WAL position, and note which transactions have ended."""
        (began, transactions), (at, is_standby, lsn) = poll(
            self._primary, lambda session: (session.execute(_RUNNING).one(), self._read_position(session))
        )
        if is_standby:
            # Its transactions say nothing about what the primary may still book.
            return
        running = frozenset(transactions or ())
        self._samples.append((began, running))
        settled = newest_settled(self._samples, running)
        self._marks.append(_Mark(at, None if lsn is None else int(lsn), settled))
        for kept in (self._samples, self._marks):
            while _moment(kept[0]) < at - SAMPLES_KEPT:
                kept.popleft()

    @contextmanager
    def open(self) -> Iterator[Snapshot]:
        """
        Open a read-only snapshot.

        Raises:
            ReplicaLagging: the replica is too far behind; the query waits.
            SQLAlchemyError: the database is unreachable.
        """
        if self._reading is self._primary and time.monotonic() >= self._stale_at:
            self._refresh()
        with self._connect() as (connection, is_standby, replayed):
            mark = self._newest_replayed_mark(replayed) if is_standby else self._newest_mark()
            connection = connection.execution_options(  # noqa: PLW2901 - the same connection, one snapshot
                isolation_level="REPEATABLE READ"
            )
            with connection.begin():
                # Set in SQL: the driver's option would next ask a replica for a read-write transaction.
                connection.execute(text("SET TRANSACTION READ ONLY"))
                # The first statement that reads takes the snapshot, and then reads the clock.
                now: datetime = connection.execute(text("SELECT clock_timestamp()")).scalar_one()
                settled = mark.settled if mark is not None else None
                if not is_standby:
                    ANSWERS_AGE_SECONDS.set(0)
                    yield Snapshot(connection, now, now, settled)
                    return
                age = (now - mark.at).total_seconds() if mark is not None else None
                ANSWERS_AGE_SECONDS.set(age if age is not None else float("inf"))
                if mark is None or age is None or age > self._max_age_seconds:
                    raise ReplicaLagging(age)
                yield Snapshot(connection, now, mark.at, settled)

    def problem(self) -> str | None:
        """Return why no request can be answered now; blocks until the database responds."""
        try:
            with self.open():
                return None
        except ReplicaLagging as error:
            return str(error)

    def _read_position(self, primary: Connection) -> Sequence[Any]:
        if self._reading is not self._primary and (row := self._ask_for_wal(primary, _POSITION)):
            return row
        return primary.execute(_NO_POSITION).one()

    @contextmanager
    def _connect(self) -> Iterator[tuple[Connection, bool, int | None]]:
        """Connect for reading; also yield whether the server is a standby, and how far it has replayed."""
        if (reading := self._reading) is not self._primary:
            with reading.connect() as connection:
                if row := self._ask_for_wal(connection, _REPLAYED):
                    connection.rollback()
                    yield connection, row[0], None if row[1] is None else int(row[1])
                    return
        with self._primary.connect() as connection:
            is_standby = connection.execute(_IS_STANDBY).scalar_one()
            connection.rollback()
            yield connection, is_standby, None

    def _ask_for_wal(self, connection: Connection, statement: TextClause) -> Sequence[Any] | None:
        """Query a WAL position; if the server refuses, stop using the replica and return None."""
        try:
            return connection.execute(statement).one()
        except DBAPIError as error:
            sqlstate = getattr(error.orig, "sqlstate", None)
            if sqlstate not in _REFUSALS:
                raise
        self._reading = self._primary
        log.warning(
            "query_replica_unused",
            problem=f"a server refuses WAL functions ({describe(sqlstate)}), so the primary answers",
            remedy="unset HOLDFAST_QUERY_DATABASE_URL, or allow the WAL functions and restart this process",
        )
        return None

    def _newest_mark(self) -> _Mark | None:
        return next(reversed(list(self._marks)), None)

    def _newest_replayed_mark(self, replayed: int | None) -> _Mark | None:
        if replayed is None:
            return None
        marks = list(self._marks)
        return next((mark for mark in reversed(marks) if mark.lsn is not None and mark.lsn <= replayed), None)


def _moment(kept: _Mark | tuple[datetime, frozenset[str]]) -> datetime:
    return kept.at if isinstance(kept, _Mark) else kept[0]
