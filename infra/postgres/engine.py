"""The connection to PostgreSQL: one engine per process, with the same session settings everywhere."""

from collections.abc import Mapping, Sequence
from datetime import datetime
from functools import partial
from typing import Any

from psycopg import Error as PostgresError
from sqlalchemy import Connection, Engine, create_engine, event, text
from sqlalchemy.engine import ExceptionContext

# Import before any engine is created: SQLAlchemy copies psycopg's type adapters at that point.
import infra.postgres.arrays  # noqa: F401 - teaches psycopg to send our arrays
from infra.postgres.client_deadlines import (
    MARGIN_SECONDS,
    PING_SECONDS,
    BoundedConnection,
    require_supported_psycopg,
)
from infra.postgres.host_order import HostOrder
from infra.postgres.polling import allow_polling
from infra.postgres.session import connection_arguments, prepare_sessions, time_limits
from infra.postgres.sqlstates import describe, entry_of
from infra.settings import Settings

# The class of SQLSTATEs whose primary message quotes the value, as in `invalid input syntax for type uuid`.
_DATA_EXCEPTION = "22"
# Where the server rejects a prepared statement whose columns a migration has changed. Its SQLSTATE has other
# causes too, and outside a transaction no rollback would drop the statement.
_STALE_STATEMENT = "RevalidateCachedQuery"
# How many sessions a process may open under load, beyond its pool.
OVERFLOW_SESSIONS = 2
# Each statement is planned once, and never as a scan of a table that was small at the time.
_BY_KEY = {"enable_seqscan": "off", "plan_cache_mode": "force_generic_plan"}


def create_database_engine(
    settings: Settings, *, application_name: str, overflow: int = OVERFLOW_SESSIONS
) -> Engine:
    """
    Build the process's engine; connects on first use.

    Every session gets the settings of `infra.postgres.session`, so no server default decides what a day is.
    Time-outs keep a statement or lock from blocking a batch for ever; if the server cannot enforce them, a
    client-side deadline ends the session. When a session finds the server unusable, it and all sessions as
    old are discarded, so the next one may reach another server. Isolation is READ COMMITTED: every rule that
    needs more takes its row locks, in key order.
    """
    return _create_engine(settings, application_name, settings.database_pool_size, overflow, planner={})


def create_lookup_engine(settings: Settings, *, application_name: str) -> Engine:
    """Build an engine of one session, for statements that find rows by key and run without a transaction."""
    return _create_engine(settings, application_name, pool_size=1, overflow=0, planner=_BY_KEY)


def _create_engine(
    settings: Settings, application_name: str, pool_size: int, overflow: int, *, planner: Mapping[str, str]
) -> Engine:
    engine = create_engine(
        "postgresql+psycopg://",
        pool_size=pool_size,
        max_overflow=overflow,
        pool_pre_ping=True,
        # The most recently used session has its prepared statements and warm caches.
        pool_use_lifo=True,
        pool_timeout=10,
        isolation_level="READ COMMITTED",
        # Errors end up in logs, and a statement's parameters hold account numbers and names.
        hide_parameters=True,
        connect_args=connection_arguments(settings.database_url, application_name),
    )
    limits = time_limits(
        statement_ms=settings.statement_timeout_ms,
        lock_ms=settings.lock_timeout_ms,
        idle_in_transaction_ms=settings.statement_timeout_ms,
    )
    prepare_sessions(engine, {**limits, **planner}, schema=settings.database_schema)
    bound_waits(
        engine,
        answer_seconds=settings.statement_timeout_ms / 1000 + MARGIN_SECONDS,
        commit_seconds=settings.commit_timeout_seconds,
    )
    allow_polling(engine)
    event.listen(engine, "handle_error", _end_sessions)
    event.listen(engine, "handle_error", withhold_values)
    return engine


def bound_waits(engine: Engine, *, answer_seconds: float, commit_seconds: float) -> None:
    """Set a client-side deadline on every wait of an engine's connections."""
    require_supported_psycopg()
    hosts = HostOrder()

    def connect(
        _dialect: object, _record: object, conninfo: Sequence[str], options: dict[str, Any]
    ) -> BoundedConnection:
        return hosts.connect(
            options, partial(BoundedConnection.open, " ".join(conninfo), commit_seconds=commit_seconds)
        )

    def wait_for_statements(driver: BoundedConnection, *_: object) -> None:
        driver.answer_seconds = answer_seconds

    event.listen(engine, "do_connect", connect)
    event.listen(engine, "checkout", wait_for_statements)
    event.listen(engine, "checkin", _wait_shortly)


def lift_time_outs(connection: Connection) -> None:
    """
    Disable the statement time-out for this transaction, as audits and migrations need.

    The client still gives up on a dead server.
    """
    connection.execute(text("SET LOCAL statement_timeout = 0"))
    driver = connection.connection.driver_connection
    if isinstance(driver, BoundedConnection):
        driver.patient = True


def read_now(connection: Connection) -> datetime:
    """Return the database's time, which decides every deadline."""
    now: datetime = connection.execute(text("SELECT clock_timestamp()")).scalar_one()
    return now


def _wait_shortly(driver: BoundedConnection | None, _record: object) -> None:
    """Shorten a pooled connection's deadline, so that the ping before its next use fails fast."""
    if driver is not None:
        driver.answer_seconds = PING_SECONDS
        driver.patient = False


def _end_sessions(context: ExceptionContext) -> None:
    """Invalidate the pool if the error means that its sessions are unusable."""
    error = context.original_exception
    if isinstance(error, PostgresError) and error.sqlstate is not None:
        entry = entry_of(error.sqlstate)
        if (entry is not None and entry.ends_sessions) or error.diag.source_function == _STALE_STATEMENT:
            context.is_disconnect = True


def withhold_values(context: ExceptionContext) -> None:
    """
    Cut the text of a server's error down to its primary message, so that no traceback quotes a row.

    DETAIL and CONTEXT hold rows, keys and parameters. They remain in the error's `diag`.
    """
    error = context.original_exception
    if not isinstance(error, PostgresError) or not error.sqlstate or not error.diag.message_primary:
        return
    message = (
        describe(error.sqlstate) if error.sqlstate.startswith(_DATA_EXCEPTION) else error.diag.message_primary
    )
    error.args = (message,)
    # SQLAlchemy has copied the text already.
    if context.sqlalchemy_exception is not None:
        context.sqlalchemy_exception.args = (f"({type(error).__module__}.{type(error).__name__}) {message}",)
