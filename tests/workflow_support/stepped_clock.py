"""
A test-controlled database clock that is either frozen or running, and can be stepped.

The workflow reads all times in SQL, from `clock_timestamp()` or `statement_timestamp()`. A test's database
shadows these functions, so handlers, the overdue scan and the audit all use the test's time. The code thus
needs no hook that could stay enabled in production, where sessions set their own search path. Column defaults
keep PostgreSQL's clock; no row of the workflow depends on one.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from datetime import datetime, timedelta

import psycopg

_SET_UP = """
    SET allow_system_table_mods = on;
    ALTER FUNCTION pg_catalog.clock_timestamp() RENAME TO unstepped_clock_timestamp;
    CREATE SCHEMA stepped;
    CREATE TABLE stepped.hands (stands_at timestamptz, ahead interval NOT NULL);
    INSERT INTO stepped.hands SELECT pg_catalog.unstepped_clock_timestamp(), interval '0';
    GRANT USAGE ON SCHEMA stepped TO PUBLIC;
    GRANT SELECT ON stepped.hands TO PUBLIC;
    CREATE FUNCTION pg_catalog.clock_timestamp() RETURNS timestamptz LANGUAGE sql STABLE
        AS 'SELECT coalesce(stands_at, pg_catalog.unstepped_clock_timestamp()) + ahead FROM stepped.hands';
    ALTER FUNCTION pg_catalog.statement_timestamp() RENAME TO unstepped_statement_timestamp;
    CREATE FUNCTION pg_catalog.statement_timestamp() RETURNS timestamptz LANGUAGE sql STABLE
        AS 'SELECT pg_catalog.clock_timestamp()';
    RESET allow_system_table_mods;
"""


class SteppedClock:
    """Controls one database's clock."""

    def __init__(self, connection: psycopg.Connection) -> None:
        self._connection = connection

    def set(self, moment: datetime) -> None:
        self._connection.execute("UPDATE stepped.hands SET stands_at = %s, ahead = interval '0'", [moment])

    def step(self, seconds: int) -> None:
        """Step forward, or back as NTP may do it."""
        self._connection.execute("UPDATE stepped.hands SET ahead = ahead + %s", [timedelta(seconds=seconds)])

    def run(self) -> None:
        """Follow PostgreSQL's real clock from now on, offset by later steps."""
        self._connection.execute("UPDATE stepped.hands SET stands_at = NULL, ahead = interval '0'")


@contextmanager
def stepped_clock(database_url: str) -> Iterator[SteppedClock]:
    """Give a database a clock of its own, before anybody else connects to it."""
    with psycopg.connect(database_url, autocommit=True) as connection:
        connection.execute(_SET_UP)
        yield SteppedClock(connection)
