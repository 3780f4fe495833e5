"""Cheap, frequent statements: they replace the connection pool's ping, and need no round trip for BEGIN."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any

from sqlalchemy import Connection, Engine
from sqlalchemy.engine.interfaces import DBAPIConnection
from sqlalchemy.exc import DBAPIError

from infra.postgres.client_deadlines import PING_SECONDS, BoundedConnection

_skips_ping = ContextVar("skips_ping", default=False)


def allow_polling(engine: Engine) -> None:
    """Let `poll` and `begin_with` skip the pool's pre-ping; every other checkout keeps it."""
    ping = engine.dialect.do_ping

    def ping_unless_polling(dbapi_connection: DBAPIConnection) -> bool:
        return _skips_ping.get() or ping(dbapi_connection)

    engine.dialect.do_ping = ping_unless_polling  # type: ignore[method-assign]


def poll[Result](engine: Engine, run: Callable[[Connection], Result]) -> Result:
    """
    Call `run` in autocommit mode. It must be quick and safe to repeat, and must not wait for a commit.

    Its statements replace the ping and have its deadline. If the session turns out to be dead, they are
    repeated once, with the usual deadline.

    Raises:
        SQLAlchemyError: the database is unreachable, or a statement failed.
    """
    connection = _connect_without_ping(engine)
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


@contextmanager
def begin_with(engine: Engine, query: str = "SELECT 1") -> Iterator[tuple[Connection, Any]]:
    """
    Open a transaction like `engine.begin`; yield its connection and the first value of `query`.

    The query shares a round trip with BEGIN. It replaces the ping as in `poll`, so it must be quick and safe
    to repeat. It can have no parameters, and the engine's isolation level must be the session's default.
    """
    with _connect_without_ping(engine) as connection, connection.begin() as transaction:
        try:
            value = _send_with_begin(connection, query)
        except DBAPIError as error:
            if not error.connection_invalidated:
                raise
            transaction.rollback()
        else:
            yield connection, value
            return
    with engine.begin() as connection:
        yield connection, connection.exec_driver_sql(query).scalar_one()


def _send_with_begin(connection: Connection, query: str) -> object:
    driver = connection.connection.driver_connection
    if not isinstance(driver, BoundedConnection):
        return connection.exec_driver_sql(query).scalar_one()
    with driver.beginning() as begin:
        # A BEGIN takes the earlier statements of its message into the transaction. It comes last because
        # SQLAlchemy reads only the first result.
        return connection.exec_driver_sql(f"{query}; {begin}").scalar_one()


def _connect_without_ping(engine: Engine) -> Connection:
    token = _skips_ping.set(True)
    try:
        return engine.connect()
    finally:
        _skips_ping.reset(token)
