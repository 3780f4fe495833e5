"""
Lets a long-running process keep its prepared statements, and with them the server's plans.

psycopg deallocates a session's prepared statements at every rollback, in case they name an object that was
rolled back. A worker creates no objects, but rolls back each read and each probe of the database. At a few
orders a minute it would therefore plan every statement anew, which costs more than running it.
"""

from sqlalchemy import Engine, event

from infra.postgres.client_deadlines import BoundedConnection

# How often a statement runs before it is prepared. PostgreSQL still plans its next five runs separately.
_RUNS_UNPREPARED = 1
# psycopg would keep 100, and an idle relay alone repeats about as many.
_MOST_STATEMENTS = 300


def keep_prepared_statements(engine: Engine) -> None:
    """
    Prepare repeated statements early, and keep them unless a transaction fails.

    Not for commands: an audit hides tables behind temporary ones, which a kept plan would not see.
    """
    event.listen(engine, "connect", _configure)


def _configure(driver: BoundedConnection, _record: object) -> None:
    # Behind a pooler nothing is prepared.
    if driver.prepare_threshold is not None:
        driver.prepare_threshold = _RUNS_UNPREPARED
        driver.prepared_max = _MOST_STATEMENTS
        driver.keeps_prepared = True
