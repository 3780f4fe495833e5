"""Classify failures: which are worth a retry, and which mean that a dependency is unavailable."""

import threading

import structlog
from psycopg.errors import InsufficientPrivilege
from sqlalchemy import Engine
from sqlalchemy.exc import DBAPIError, InterfaceError, OperationalError, SQLAlchemyError
from sqlalchemy.exc import TimeoutError as PoolTimeout

from infra.backoff import backoff_seconds
from infra.messaging.commands import MalformedCommand
from infra.messaging.quarantine import QuarantineUnavailable
from infra.observability.metrics import UNCLASSIFIED_DATABASE_ERRORS
from infra.outages import Outage, cause_of
from infra.postgres import sqlstates
from infra.postgres.client_deadlines import ServerSilent
from infra.postgres.probe import probe_writes
from infra.postgres.session import UnfitDatabase
from infra.postgres.sqlstates import Place
from infra.rabbitmq.messages import Failure
from workers.runtime.errors import ReplicaLagging

log = structlog.get_logger(__name__)

OUTAGES = frozenset({Failure.UNAVAILABLE, Failure.BROKEN})

_FIRST_PING_SECONDS = 0.2
_LAST_PING_SECONDS = 10.0

# libpq's messages for a host that `target_session_attrs` rejects; no session was opened.
_NO_HOST_TAKES_WRITES = ("session is read-only", "server is in hot standby mode")

_FAILURES = {
    Place.SERVER: Failure.UNAVAILABLE,
    Place.TRANSACTION: Failure.RETRY,
    Place.MESSAGE: Failure.RETRY,
}


def classify_failure(error: BaseException) -> Failure:
    """
    Classify an exception raised by a handler.

    UNAVAILABLE: the database or broker cannot serve now; the message is not at fault, so it waits without
    using up an attempt. BROKEN: the session ended without an error from the server. POISON: no retry can
    succeed. RETRY: everything else.
    """
    if isinstance(error, MalformedCommand):
        return Failure.POISON
    if isinstance(error, QuarantineUnavailable | PoolTimeout | ReplicaLagging):
        return Failure.UNAVAILABLE
    if isinstance(error, DBAPIError):
        return _classify_database_error(error)
    return Failure.RETRY


def _classify_database_error(error: DBAPIError) -> Failure:
    sqlstate = sqlstate_of(error)
    if sqlstate is not None:
        entry = sqlstates.entry_of(sqlstate)
        if entry is None:
            UNCLASSIFIED_DATABASE_ERRORS.inc()
            log.error("sqlstate_unplaced", sqlstate=sqlstate, error=type(error.orig).__name__)
            return Failure.RETRY
        return _FAILURES[entry.place]
    if error.connection_invalidated and not isinstance(error.orig, ServerSilent):
        return Failure.BROKEN
    return Failure.UNAVAILABLE if isinstance(error, OperationalError | InterfaceError) else Failure.RETRY


def sqlstate_of(error: BaseException) -> str | None:
    """Return an error's SQLSTATE; None if the server sent none."""
    sqlstate = getattr(error.orig if isinstance(error, DBAPIError) else error, "sqlstate", None)
    return sqlstate if isinstance(sqlstate, str) else None


def is_unavailable(error: BaseException) -> bool:
    """Return whether the whole server is unavailable, not just a part of its schema."""
    sqlstate = sqlstate_of(error)
    entry = sqlstates.entry_of(sqlstate) if sqlstate is not None else None
    return classify_failure(error) in OUTAGES and (entry is None or entry.ends_sessions)


def describe_failure(error: BaseException) -> str:
    """Describe an outage in one line that contains no application data."""
    sqlstate = sqlstate_of(error)
    if sqlstate is not None:
        return sqlstates.describe(sqlstate) + _missing_right(error)
    cause = error.orig if isinstance(error, DBAPIError) else error
    if any(fragment in str(cause) for fragment in _NO_HOST_TAKES_WRITES):
        return sqlstates.describe("25006")
    # The messages of our own exceptions contain no data.
    return (
        str(cause)
        if isinstance(cause, ServerSilent | UnfitDatabase | ReplicaLagging)
        else type(cause or error).__name__
    )


def _missing_right(error: BaseException) -> str:
    """Return the server's message for a missing privilege; it names a table or a kind, never a value."""
    cause = error.orig if isinstance(error, DBAPIError) else error
    message = cause.diag.message_primary if isinstance(cause, InsufficientPrivilege) else None
    return f" ({message})" if message else ""


def wait_for_database(engine: Engine, stopping: threading.Event, outage: Outage | None = None) -> bool:
    """
    Block until the database accepts writes or the process shuts down; record each failure in `outage`.

    Returns:
        Whether the database was unavailable at first.
    """
    failures = 0
    while not stopping.is_set():
        try:
            with probe_writes(engine):
                return failures > 0
        except SQLAlchemyError as error:
            if classify_failure(error) not in OUTAGES:
                # The database is up; only this transaction failed, for example on a lock.
                break
            if outage is not None:
                outage.record(cause_of(error))
            stopping.wait(backoff_seconds(failures, first=_FIRST_PING_SECONDS, most=_LAST_PING_SECONDS))
            failures += 1
    return failures > 0
