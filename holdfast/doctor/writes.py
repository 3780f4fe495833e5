"""Check that the database accepts writes: roll back test writes, then commit an empty transaction."""

from collections.abc import Iterator

import psycopg
from psycopg import errors as postgres_errors
from sqlalchemy import Connection
from sqlalchemy.exc import DBAPIError, SQLAlchemyError

from accounting.actions.policy import Resource
from accounting.actions.store import REFUSED
from accounting.errors import one_line
from holdfast.doctor.diagnosis import Diagnosis, engine_of, settings_of
from holdfast.failures import diagnose_database_error
from infra.postgres.write_probe import COMMIT_SECONDS, commit_hangs, read_write_state, write_and_roll_back
from infra.settings import Settings


def check_writes() -> Iterator[Diagnosis]:
    settings = settings_of(Resource.DATABASE)
    if settings is None:
        return
    with engine_of(settings) as engine:
        try:
            connection = engine.connect()
        except SQLAlchemyError:
            # The database check reports this.
            return
        with connection:
            yield try_writes(connection, settings)


def try_writes(connection: Connection, settings: Settings) -> Diagnosis:
    """Try each kind of write and roll it back, then check that a commit is confirmed."""
    try:
        state = read_write_state(connection)
        if state.standby:
            return Diagnosis(
                "writes",
                False,
                "the server is a standby: reads work, writes don't",
                "point HOLDFAST_DATABASE_URL at the primary, or promote this server if the primary is gone",
            )
        write_and_roll_back(connection)
        hanging = commit_hangs(connection)
    except SQLAlchemyError as error:
        return _refused(error, settings)
    if not hanging:
        return Diagnosis("writes", True, "a test write and a commit succeeded")
    waiting = f"; {state.waiting} other sessions are waiting too" if state.waiting else ""
    if state.standbys:
        return Diagnosis(
            "writes",
            False,
            f"a commit is not confirmed within {COMMIT_SECONDS:.0f} s: no synchronous standby answers"
            f" (synchronous_standby_names = {state.standbys!r}){waiting}",
            "restore the standby; or, at the risk of data loss, remove it from synchronous_standby_names."
            " Under Patroni, turn off synchronous_mode_strict instead: ALTER SYSTEM would override Patroni"
            " until it is reset",
        )
    return Diagnosis(
        "writes",
        False,
        f"a commit is not confirmed within {COMMIT_SECONDS:.0f} s{waiting}",
        "check the disk that holds pg_wal",
    )


def _refused(error: SQLAlchemyError, settings: Settings) -> Diagnosis:
    cause = error.orig if isinstance(error, DBAPIError) else None
    match cause:
        case postgres_errors.ReadOnlySqlTransaction():
            return Diagnosis(
                "writes",
                False,
                f"the database is read-only (25006): reads work, writes don't ({one_line(cause)})",
                "if this primary was demoted, point HOLDFAST_DATABASE_URL at the new one; if a"
                " managed server's disk is full, add space; otherwise reset"
                " default_transaction_read_only",
            )
        case postgres_errors.DiskFull():
            return Diagnosis(
                "writes",
                False,
                f"the database's disk is full: reads work, writes don't ({one_line(cause)})",
                "enlarge the disk, or move logs and backups off it; never delete anything in pg_wal",
            )
        case postgres_errors.InsufficientPrivilege():
            return Diagnosis(
                "writes", True, f"not tested: this login has no write privilege ({one_line(cause)})"
            )
        case psycopg.Error() if cause.sqlstate == REFUSED:
            return Diagnosis("writes", True, f"not tested: {one_line(cause)}")
        case postgres_errors.UndefinedTable():
            return Diagnosis("writes", True, "not tested: there is no schema yet")
    detail, remedy = diagnose_database_error(error, settings)
    return Diagnosis("writes", False, detail, remedy)
