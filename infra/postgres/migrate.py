"""Bring a database's schema to a revision; `infra.postgres.revisions` says which there are."""

import math

from alembic import command
from alembic.config import Config
from sqlalchemy import Connection, create_engine, event, text

from infra.postgres import revisions
from infra.postgres.advisory_locks import AdvisoryLock
from infra.postgres.engine import bound_waits, lift_time_outs, withhold_values
from infra.postgres.session import connection_arguments, prepare_sessions, time_limits

LOCK_TIMEOUT_MS = 5_000
# A statement may take hours; the server's liveness is checked at this interval.
_ANSWER_SECONDS = 30.0


class MisplacedSchema(Exception):
    """Migrating would create a second ledger; the message says what to do."""


def _config(connection: Connection | None = None) -> Config:
    config = Config()
    config.set_main_option("script_location", str(revisions.MIGRATIONS))
    config.attributes["connection"] = connection
    return config


def migrate(
    database_url: str,
    *,
    contract: bool = False,
    to: str | None = None,
    lock_timeout_ms: int = LOCK_TIMEOUT_MS,
) -> None:
    """
    Run missing migrations, one transaction each; two at once wait for each other.

    Stops before the first migration that contracts, unless `contract` is given or the database is new; `to`
    names another revision to stop at. A migration that can't get its lock within `lock_timeout_ms` fails
    and changes nothing, instead of stopping the workers behind it; run it again.
    """
    engine = create_engine(
        "postgresql+psycopg://", connect_args=connection_arguments(database_url, "holdfast-migrate")
    )
    prepare_sessions(engine, time_limits(statement_ms=0, lock_ms=lock_timeout_ms, idle_in_transaction_ms=0))
    bound_waits(engine, answer_seconds=_ANSWER_SECONDS, commit_seconds=math.inf)
    event.listen(engine, "handle_error", withhold_values)
    try:
        with engine.connect() as connection:
            lift_time_outs(connection)
            connection.execute(text("SELECT pg_advisory_lock(:key)"), {"key": AdvisoryLock.MIGRATION})
            connection.commit()
            try:
                elsewhere = revisions.misplaced_schema(connection)
                if elsewhere is not None:
                    raise MisplacedSchema(elsewhere)
                target = to or (
                    "head" if contract else _stop_before_contracting(revisions.current_revision(connection))
                )
                connection.rollback()
                command.upgrade(_config(connection), target)
                connection.commit()
            finally:
                connection.rollback()
                connection.execute(text("SELECT pg_advisory_unlock(:key)"), {"key": AdvisoryLock.MIGRATION})
                connection.commit()
    finally:
        engine.dispose()


def _stop_before_contracting(current: str) -> str:
    """Name the last revision that can be reached by expanding alone; a new database has no old code."""
    if not current:
        return "head"
    target = current
    for script in revisions.scripts_after(current):
        if script.contracts:
            break
        target = script.revision
    return target
