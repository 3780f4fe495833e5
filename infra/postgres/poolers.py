"""Detects whether a pooler uses session pooling or shares backends between transactions."""

import select
import time
from contextlib import closing

import psycopg
from psycopg.conninfo import make_conninfo
from psycopg.pq import ExecStatus

from infra.postgres.connection_parameters import parameters_of

# Several poolers may share one address, so a single test connection may reach a different one.
_WITNESSES = 3
# A pool that other clients use too reassigns backends with each statement.
_ROUNDS = 4
# If a test connection gets no backend within this time while we stay connected, ours is not shared.
_PATIENCE_SECONDS = 1.0
_CONNECT_SECONDS = 5

# Identifies a session's backend by pid and start time; the start time guards against pid reuse.
BACKEND = """
    pg_catalog.pg_backend_pid(), coalesce((
        SELECT CAST(extract(epoch FROM backend_start) * 1000000 AS bigint)
        FROM pg_catalog.pg_stat_activity WHERE pid = pg_catalog.pg_backend_pid()
    ), 0)
"""
_WHO = f"SELECT {BACKEND}".encode()


Backend = tuple[int, int]


def shares_its_backend(connection: psycopg.Connection) -> bool:
    """Return whether a pooler lends this session's backend to other clients between statements.

    The test opens extra client connections to the pooler. An idle pool gives both clients the same backend; a
    round-robin or busy pool changes our backend between statements. With session pooling our backend never
    changes and serves no other client.
    """
    our_backend = _backend_of(connection)
    for _ in range(_WITNESSES):
        with closing(
            psycopg.connect(
                make_conninfo(**parameters_of(connection)),
                host=connection.info.host,
                port=connection.info.port,
                password=connection.info.password,
                connect_timeout=_CONNECT_SECONDS,
                autocommit=True,
            )
        ) as witness:
            for _ in range(_ROUNDS):
                other_backend = _ask(witness)
                if other_backend is None:
                    return False
                if (
                    other_backend == our_backend
                    or _backend_of(connection) != our_backend
                    or _backend_of(connection) != our_backend
                ):
                    return True
    return False


def _backend_of(connection: psycopg.Connection) -> Backend:
    pid, started_us = connection.execute(_WHO, prepare=False).fetchone() or (0, 0)
    return pid, started_us


def _ask(witness: psycopg.Connection) -> Backend | None:
    """Run the test query on an extra pooler connection; None if it has to wait for a backend."""
    pgconn = witness.pgconn
    pgconn.send_query(_WHO)
    deadline = time.monotonic() + _PATIENCE_SECONDS
    while pgconn.is_busy():
        remaining_seconds = deadline - time.monotonic()
        if remaining_seconds <= 0 or not select.select([pgconn.socket], [], [], remaining_seconds)[0]:
            return None
        pgconn.consume_input()
    result = pgconn.get_result()
    while pgconn.get_result() is not None:
        pass
    if result is None or result.status != ExecStatus.TUPLES_OK:
        raise psycopg.OperationalError(pgconn.error_message.decode(errors="replace"))
    pid = result.get_value(0, 0)
    started_us = result.get_value(0, 1)
    return int(pid or b"0"), int(started_us or b"0")
