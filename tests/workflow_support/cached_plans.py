"""
Keep the plans of the tests' sessions: planning a statement takes far longer than reading a test's rows.

Also a pytest plugin. The sessions of an integration test plan each statement once, for any parameters. A file
that measures plans or the rows read has the marker `custom_plans`, and its sessions plan as a worker's do.
"""

import weakref
from contextlib import contextmanager

import pytest
from sqlalchemy import Engine, event, text

from accounting.audit.run import run_audit
from infra.postgres.prepared_statements import keep_prepared_statements
from tests.workflow_support.suites import TESTS

# For a login that may not set `session_replication_role`.
_TRIGGERS_OFF = """
    GRANT UPDATE ON postings TO CURRENT_USER;
    ALTER TABLE postings DISABLE TRIGGER USER; ALTER TABLE holds DISABLE TRIGGER USER
"""
_TRIGGERS_ON = """
    ALTER TABLE holds ENABLE TRIGGER USER; ALTER TABLE postings ENABLE TRIGGER USER;
    REVOKE UPDATE ON postings FROM CURRENT_USER
"""

_replicas = weakref.WeakKeyDictionary()
_uses_generic_plans = False


def pytest_configure(config):
    config.addinivalue_line("markers", "custom_plans: the file's sessions plan as those of a worker do")


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item):
    global _uses_generic_plans  # noqa: PLW0603 - engines are built in fixtures of any scope, and in threads
    is_integration = item.path.is_relative_to(TESTS / "integration")
    _uses_generic_plans = is_integration and item.get_closest_marker("custom_plans") is None


def keep_plans(engine):
    """Keep prepared statements as a worker does, until a session creates a temporary table."""
    keep_prepared_statements(engine)
    event.listen(engine, "before_cursor_execute", _discard_plans_for_a_temporary_table)
    if _uses_generic_plans:
        event.listen(engine, "connect", _force_generic_plans)


def _force_generic_plans(driver, _record):
    driver.execute("SET plan_cache_mode = force_generic_plan")
    driver.commit()
    driver.prepared_max = 1_000


def _discard_plans_for_a_temporary_table(connection, _cursor, statement, *_):
    # A temporary table can hide a real one, which a kept plan would go on reading.
    if "CREATE TEMP" in statement:
        connection.connection.driver_connection.execute("DISCARD PLANS", prepare=False)


@contextmanager
def begin_without_triggers(engine):
    """
    Open a transaction that may change postings and the terms of holds.

    It runs on a separate session, because each change of `session_replication_role` discards all plans.
    """
    if engine not in _replicas:
        _replicas[engine] = _open_replica(engine)
    if replica := _replicas[engine]:
        with replica.begin() as connection:
            yield connection
        return
    with engine.begin() as connection:
        connection.execute(text(_TRIGGERS_OFF))
        yield connection
        connection.execute(text(_TRIGGERS_ON))


def _open_replica(engine):
    """Return a second engine whose sessions fire no triggers; None unless the login is a superuser."""
    with engine.connect() as connection:
        if connection.scalar(text("SHOW is_superuser")) == "off":
            return None
    replica = Engine(engine.pool.recreate(), engine.dialect, engine.url)
    disable_triggers(replica)
    event.listen(engine, "engine_disposed", lambda _: replica.dispose())
    return replica


def disable_triggers(engine):
    """Let no session of a new engine fire triggers; unlike `SET LOCAL`, this keeps their plans."""
    event.listen(engine, "connect", _become_replica)


def _become_replica(driver, _record):
    driver.execute("SET session_replication_role = replica")
    driver.commit()


def run_audit_with_cached_plans(connection):
    """Run the audit as prepared statements; the session prepares nothing else from now on."""
    driver = connection.connection.driver_connection
    # PostgreSQL keeps prepared statements over a rollback, but psycopg would deallocate them.
    driver._prepared.clear = lambda: False
    driver.prepare_threshold = 0
    driver.prepared_max = 1_000
    try:
        return run_audit(connection)
    finally:
        driver.prepare_threshold = None
