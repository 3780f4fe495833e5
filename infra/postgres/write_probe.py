"""Test writes that leave nothing behind, to find out whether the database accepts and confirms writes."""

import threading
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

import psycopg
from sqlalchemy import Connection, Row, text

# A commit takes milliseconds, somewhat longer with a slow standby.
COMMIT_SECONDS: Final = 4.0

_STATE = text(
    """
    SELECT pg_is_in_recovery() AS standby, current_setting('transaction_read_only')::boolean AS read_only,
           current_setting('synchronous_standby_names') AS standbys,
           (SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep') AS waiting
    """
)
# A row such as commands write, and enough pages to make the database allocate disk space.
_A_ROW = text(
    "INSERT INTO operator_actions (operator, action, subject, reason, details)"
    " VALUES ('doctor', 'tried', 'a write', 'taken back', '{}')"
)
# The equivalent for a login that can write only through functions.
_A_REQUEST = text("SELECT give_instruction('doctor', '{}', NULL, 'taken back', false)")
_DISK_SPACE = text(
    "CREATE TEMP TABLE holdfast_doctor ON COMMIT DROP AS"
    " SELECT repeat(md5(number::text), 60) FROM generate_series(1, 400) AS number"
)
# This writes only a WAL message, so nothing needs undoing, yet it commits like any other write.
_A_WAL_MESSAGE = text("SELECT pg_logical_emit_message(true, 'holdfast doctor', 'tried')")


def read_write_state(connection: Connection) -> Row[bool, bool, str, int]:
    """Return whether the server is a standby or read-only, its synchronous standbys, and waiting sessions."""
    return connection.execute(_STATE).one()


def write_and_roll_back(connection: Connection) -> None:
    may_insert = connection.scalar(text("SELECT has_table_privilege('operator_actions', 'INSERT')"))
    for write in (_A_ROW if may_insert else _A_REQUEST, _DISK_SPACE):
        connection.execute(write)
        connection.rollback()


@dataclass(slots=True)
class _Watchdog:
    """Cancels a statement that takes too long, and records that it did."""

    connection: psycopg.Connection[tuple[object, ...]]
    lost: bool = False

    def lose(self) -> None:
        self.lost = True
        with suppress(psycopg.Error, OSError):
            self.connection.cancel_safe(timeout=COMMIT_SECONDS)


def commit_hangs(connection: Connection) -> bool:
    """Commit, and return whether the commit hung; PostgreSQL itself only warns of a silent standby."""
    connection.execute(_A_WAL_MESSAGE)
    driver = connection.connection.driver_connection
    if not isinstance(driver, psycopg.Connection):
        raise TypeError(f"not psycopg's connection: {type(driver)}")
    watchdog = _Watchdog(driver)
    timer = threading.Timer(COMMIT_SECONDS, watchdog.lose)
    timer.daemon = True
    timer.start()
    try:
        connection.commit()
    finally:
        timer.cancel()
    return watchdog.lost
