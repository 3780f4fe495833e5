"""Names the long transactions that a migration may have waited for."""

import time
from typing import Final

from sqlalchemy import Connection, text

_BETWEEN_LOOKS_SECONDS: Final = 1.0
_NAMES_AT_MOST: Final = 3

# Every transaction locks its own virtual id. Any login can read these columns, unlike `xact_start`.
# Autovacuum has no login, and a parallel worker is part of its leader's transaction.
_OPEN: Final = text("""
    SELECT virtualxid, pid, usename, application_name
    FROM pg_locks JOIN pg_stat_activity USING (pid)
    WHERE virtualxid = virtualtransaction AND pid <> pg_backend_pid() AND datname = current_database()
      AND usename IS NOT NULL AND backend_type IS DISTINCT FROM 'parallel worker'
    ORDER BY greatest(age(backend_xmin), age(backend_xid)) DESC NULLS LAST, pid
""")


def describe_long_transactions(connection: Connection) -> str:
    """
    Name the transactions that stay open for the next second, oldest first; empty if there are none.

    For example: `pg_dump (login backup, database pid 41)`.
    """
    before = {row.virtualxid for row in connection.execute(_OPEN)}
    time.sleep(_BETWEEN_LOOKS_SECONDS)
    connection.execute(text("SELECT pg_stat_clear_snapshot()"))
    names = [
        f"{row.application_name or 'an unnamed program'} (login {row.usename}, database pid {row.pid})"
        for row in connection.execute(_OPEN)
        if row.virtualxid in before
    ]
    return ", ".join(names[:_NAMES_AT_MOST]) + (" and more" if len(names) > _NAMES_AT_MOST else "")
