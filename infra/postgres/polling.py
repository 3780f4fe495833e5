"""Cheap, frequent statements: they skip the connection pool's ping and run without a transaction."""

from collections.abc import Callable
from contextvars import ContextVar
from typing import TypeVar

from sqlalchemy import Connection, Engine
from sqlalchemy.engine.interfaces import DBAPIConnection
from sqlalchemy.exc import DBAPIError

from infra.postgres.client_deadlines import PING_SECONDS, BoundedConnection

Result = TypeVar("Result")

_skips_ping = ContextVar("skips_ping", default=False)


def allow_polling(engine: Engine) -> None:
    """Let `poll` skip the pool's pre-ping; every other checkout keeps it."""
    ping = engine.dialect.do_ping

    def ping_unless_polling(dbapi_connection: DBAPIConnection) -> bool:
        return _skips_ping.get() or ping(dbapi_connection)

    engine.dialect.do_ping = ping_unless_polling  # type: ignore[method-assign]


def poll(engine: Engine, run: Callable[[Connection], Result]) -> Result:
    """
    Call `run` in autocommit mode. It must be quick and safe to repeat, and must not wait for a commit.

    Its statements replace the ping and have its deadline. If the session turns out to be dead, they are
    repeated once, with the usual deadline.

    Raises:
        SQLAlchemyError: the database is unreachable, or a statement failed.
    """
    token = _skips_ping.set(True)
    try:
        connection = engine.connect()
    finally:
        _skips_ping.reset(token)
    try:
        with connection:
            driver = connection.connection.driver_connection
            if isinstance(driver, BoundedConnection):
                driver.answer_seconds = PING_SECONDS
            return run(connection.execution_options(isolation_level="AUTOCOMMIT"))
    except DBAPIError as error:
        if not error.connection_invalidated:
            raise
    with engine.connect() as connection:
        return run(connection.execution_options(isolation_level="AUTOCOMMIT"))
