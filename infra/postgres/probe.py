"""Probes whether a database accepts writes by writing a row with the caller's own rights."""

import os
from collections.abc import Iterator
from contextlib import contextmanager

from sqlalchemy import Connection, Engine, text

from infra.postgres.client_deadlines import PING_SECONDS, BoundedConnection
from infra.postgres.clock import DatabaseClock
from infra.postgres.connection_parameters import parameters_of
from infra.postgres.polling import begin_with

# Larger than a row and incompressible: the write needs new pages, as a unit of work does, so a full disk is
# detected.
_PROBE_BYTES = 16 * 1024
_BEGIN = "SELECT clock_timestamp(), set_config('statement_timeout', '3s', true)"
_STANDBY_ATTRIBUTES = {"standby", "prefer-standby", "read-only"}


class ReadOnlyServer(Exception):
    """The server is read-only, and the URL did not ask for a read-only server."""


@contextmanager
def probe_writes(
    engine: Engine, *, needs_room: bool = True, clock: DatabaseClock | None = None
) -> Iterator[Connection]:
    """Check that the database accepts writes, by inserting an outbox row; yield, and then roll back.

    Without `needs_room` the row is small: it detects a read-only server, but not always a full disk.
    `clock` gets a reading even if the write fails.

    Raises:
        SQLAlchemyError: it can't be written.
    """
    began = 0.0 if clock is None else clock.begin_look()
    with begin_with(engine, _BEGIN) as (connection, now):
        if clock is not None:
            clock.end_look(now, began)
        driver = connection.connection.driver_connection
        if isinstance(driver, BoundedConnection):
            # A probe must fail fast. The next use of the session sets its own deadline.
            driver.answer_seconds = PING_SECONDS
        connection.execute(
            text("""
                INSERT INTO outbox (queue, command, arguments, next_attempt_at)
                VALUES ('probe', 'probe', CAST(:room AS json), 'infinity')
            """),
            {"room": f'"{os.urandom(_PROBE_BYTES // 2 if needs_room else 0).hex()}"'},
        )
        yield connection
        connection.rollback()


def must_be_the_primary(connection: Connection) -> None:
    """Reject a read-only server, unless the URL's `target_session_attrs` asks for one.

    Raises:
        ReadOnlyServer: the server is read-only; the session is not used again.
    """
    driver = connection.connection.driver_connection
    asked = parameters_of(driver).get("target_session_attrs") if driver is not None else None
    if asked in _STANDBY_ATTRIBUTES:
        return
    if connection.execute(text("SHOW transaction_read_only")).scalar_one() == "on":
        connection.invalidate()
        raise ReadOnlyServer
    connection.rollback()
