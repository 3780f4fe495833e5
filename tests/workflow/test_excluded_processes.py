"""A running process exits 2 if it is too old or too new for the database, and for no other schema problem."""

import threading

import pytest
from sqlalchemy import event, text

from holdfast.launcher.catalogue import PROCESSES
from holdfast.sandbox.ports import choose_ports
from infra import runner
from infra.observability import health
from infra.postgres.deployment import ensure_day_length
from infra.postgres.revisions import head_revision
from infra.rabbitmq import declaring
from tests.workflow_support.child_processes import start_process, wait_until
from tests.workflow_support.harness import DAY_SECONDS, ENCRYPTION_KEY, database_engine
from tests.workflow_support.schemas import schema_variable

NEWER = "UPDATE alembic_version SET version_num = '9999'"
FINALIZED = f"{NEWER}; UPDATE deployment SET oldest_code = '9999'"
RESTORED = (
    "ALTER TABLE IF EXISTS moved RENAME TO deployment;"
    f" UPDATE alembic_version SET version_num = '{head_revision()}';"
    f" UPDATE deployment SET oldest_code = '{head_revision()}'"
)


@pytest.fixture
def change(database_url):
    with database_engine(database_url) as engine:

        def run(statements):
            with engine.begin() as connection:
                connection.execute(text(statements))

        with engine.begin() as connection:
            ensure_day_length(connection, DAY_SECONDS)
        yield run
        run(RESTORED)


@pytest.mark.parametrize(
    "problem",
    [NEWER, "UPDATE alembic_version SET version_num = '0058'", "ALTER TABLE deployment RENAME TO moved"],
    ids=["expanded", "restored from an old backup", "unreadable"],
)
def test_schema_check_stops_a_process_only_once_a_newer_version_is_finalized(
    change, database_url, monkeypatch, problem
):
    monkeypatch.setattr(health, "CHECK_EVERY_SECONDS", 0.01)
    process = runner.Runner("test")
    looks = threading.Semaphore(0)
    change(problem)
    with database_engine(database_url) as engine:
        event.listen(engine, "checkin", lambda *_: looks.release())
        process.watch_schema(engine)
        try:
            assert all(looks.acquire(timeout=30) for _ in range(3))
            assert not process.stopping.is_set()
            change(f"{RESTORED}; {FINALIZED}")
            assert process.stopping.wait(30)
        finally:
            process.drain()


def test_schema_check_stops_a_process_on_a_database_that_is_too_old(change, database_url, monkeypatch):
    monkeypatch.setattr(health, "CHECK_EVERY_SECONDS", 0.01)
    process = runner.Runner("test")
    change("UPDATE deployment SET oldest_code = '0148'")
    with database_engine(database_url) as engine:
        process.watch_schema(engine)
        try:
            assert process.stopping.wait(30)
        finally:
            process.drain()
    assert "migrate --finalize" in process.exclusion


def test_one_statement_checks_the_schema_for_exclusion_and_readiness(change, database_url):
    process = runner.Runner("test")
    statements = []
    change("UPDATE alembic_version SET version_num = '0058'")
    with database_engine(database_url) as engine:
        event.listen(engine, "before_cursor_execute", lambda _c, _cursor, sql, *_: statements.append(sql))
        process.watch_schema(engine)
        try:
            wait_until(lambda: "run `holdfast migrate`" in process.schema_problem(), what="it is unready")
        finally:
            process.drain()
    # In a named schema, another statement looks for a renamed one.
    assert len({sql for sql in statements if "pg_namespace" not in sql}) == 1


@pytest.mark.release
def test_running_processes_exit_with_code_2_once_a_newer_version_is_finalized(
    change, database_url, broker_url, tmp_path
):
    environment = {
        "HOLDFAST_DATABASE_URL": database_url,
        "HOLDFAST_BROKER_URL": broker_url,
        "HOLDFAST_ENCRYPTION_KEY": ENCRYPTION_KEY,
        "HOLDFAST_PROTECTION_DAY_SECONDS": str(DAY_SECONDS),
        "HOLDFAST_API_PORT": str(choose_ports(tmp_path / "ports.json", ["api"])["api"]),
        **schema_variable(),
    }
    assert start_process(["holdfast", "migrate"], environment, tmp_path / "migrate.log").wait(120) == 0
    declaring.apply(broker_url, DAY_SECONDS)
    running = {
        name: start_process(
            [PROCESSES[name].module],
            environment | {"HOLDFAST_READY_FILE": str(tmp_path / name)},
            tmp_path / f"{name}.log",
        )
        for name in ("escrow", "approvals", "api", "webhooks", "exporter")
    }
    try:
        for name, process in running.items():
            wait_until((tmp_path / name).exists, what=f"{name} is ready", log=process.log.read_text)
        change(FINALIZED)
        for name, process in running.items():
            assert process.wait(60) == 2, name
            assert "run the newer release" in process.log.read_text(), name
    finally:
        for process in running.values():
            process.kill()
