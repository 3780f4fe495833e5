"""`migrate --finalize` refuses to exclude a connected process, and `doctor` lists mixed releases."""

import secrets
from contextlib import ExitStack, contextmanager

import psycopg
import pytest
from sqlalchemy import text

from holdfast import schema
from holdfast.doctor.database import check_database
from holdfast.doctor.diagnosis import Level
from holdfast.launcher.catalogue import PROCESSES
from infra.postgres import connected
from infra.postgres.engine import create_database_engine
from infra.postgres.revisions import PREVIOUS_REVISION, find_oldest_code, head_revision
from infra.postgres.roles import role_name
from infra.settings import load_settings
from tests.workflow_support.child_processes import wait_until
from tests.workflow_support.harness import unfinalized
from tests.workflow_support.pgbouncer import pgbouncer

BEFORE = PREVIOUS_REVISION


@pytest.fixture
def upgrading(cli, engine, monkeypatch):
    """The CLI on a database that is migrated but not finalized, with no wait for processes to stop."""
    monkeypatch.setattr(schema, "_STOPPING_SECONDS", 0)
    with unfinalized(engine, BEFORE):
        yield cli


def before_0_8(url, process):
    """Connect as 0.7.1 does: by name, and without a lock."""
    return psycopg.connect(url, application_name=f"holdfast-{process}", autocommit=True)


@contextmanager
def with_revision(url, process, revision):
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(connected, "head_revision", lambda: revision)
        engine = create_database_engine(
            load_settings(database_url=url), application_name=f"holdfast-{process}"
        )
    try:
        engine.connect().close()
        yield
    finally:
        engine.dispose()


def oldest_code(engine):
    with engine.connect() as connection:
        return find_oldest_code(connection)


def sessions_in(engine):
    with engine.connect() as connection:
        return connected.find_process_sessions(connection, PROCESSES)


@pytest.fixture(autouse=True)
def _sessions_have_ended(engine):
    """A backend outlives its client by a moment."""
    wait_until(lambda: not sessions_in(engine))


def versions():
    [found] = [finding for finding in check_database() if finding.name == "versions"]
    return found


def test_finalize_is_refused_and_lists_each_older_connected_process(upgrading, database_url, engine):
    with (
        before_0_8(database_url, "escrow") as escrow,
        with_revision(database_url, "bank-events", BEFORE),
        with_revision(database_url, "payout", head_revision()),
    ):
        refused = upgrading("migrate", "--finalize")
        assert refused.exit_code == 1
        assert f"escrow (before 0.8, login {escrow.info.user}" in refused.err
        assert f"database pid {escrow.info.backend_pid})" in refused.err
        assert f"bank-events (revision {BEFORE}," in refused.err
        assert "payout" not in refused.err
        assert oldest_code(engine) == BEFORE
        escrow.close()
        wait_until(lambda: len(sessions_in(engine)) == 2)
        mixed = versions()
    assert mixed.level is Level.WARNING
    assert all(part in mixed.detail for part in ("bank-events (revision", "): payout"))


def test_finalize_ignores_current_processes_cli_sessions_and_other_databases(upgrading, database_url, engine):
    with ExitStack() as running:
        for process in PROCESSES:
            running.enter_context(with_revision(database_url, process, head_revision()))
        running.enter_context(before_0_8(database_url, "ops"))
        running.enter_context(
            psycopg.connect(database_url, dbname="postgres", application_name="holdfast-bank")
        )
        finalized = upgrading("migrate", "--finalize")
        assert (finalized.exit_code, finalized.err) == (0, "")
        assert oldest_code(engine) == head_revision()
        assert versions().level is Level.OK


def test_finalize_waits_for_a_stopping_process(upgrading, database_url, engine, monkeypatch):
    monkeypatch.setattr(schema, "_STOPPING_SECONDS", 60)
    warnings = []
    with before_0_8(database_url, "escrow") as escrow:

        def stop(warning):
            warnings.append((warning, oldest_code(engine)))
            escrow.close()

        schema.upgrade_database(load_settings(), finalize=True, warn=stop)
    [(warning, meanwhile)] = warnings
    assert "escrow (before 0.8" in warning
    assert meanwhile == BEFORE
    assert oldest_code(engine) == head_revision()


def test_finalize_detects_a_process_that_starts_during_the_migrations(
    upgrading, database_url, engine, monkeypatch
):
    with ExitStack() as running:
        monkeypatch.setattr(
            schema, "migrate", lambda *_, **__: running.enter_context(before_0_8(database_url, "relay"))
        )
        assert "relay (before 0.8" in upgrading("migrate", "--finalize").err
    assert oldest_code(engine) == BEFORE


def test_doctor_reports_an_error_after_finalize_ignored_a_connected_process(upgrading, database_url, engine):
    with before_0_8(database_url, "escrow"):
        finalized = upgrading("migrate", "--finalize", "--ignore-connected")
        assert finalized.exit_code == 0
        assert "escrow (before 0.8" in finalized.err
        assert oldest_code(engine) == head_revision()
        assert versions().level == Level.ERROR
        assert "stop the old escrow" in versions().remedy
        assert upgrading("migrate", "--finalize").exit_code == 0, "a repetition excludes nothing more"


def test_a_login_without_special_rights_sees_other_logins_processes(cli, database_url, engine):
    password = secrets.token_hex(8)
    logins = {role: f"{role}_{secrets.token_hex(4)}" for role in ("escrow", "viewer")}
    with engine.begin() as connection:
        for role, login in logins.items():
            connection.execute(
                text(f"CREATE ROLE {login} LOGIN PASSWORD '{password}' IN ROLE {role_name(role)}")
            )
    escrow, viewer = (
        f"postgresql://{login}:{password}@{database_url.partition('@')[2]}" for login in logins.values()
    )
    looking = create_database_engine(load_settings(database_url=viewer), application_name="tests")
    try:
        with before_0_8(escrow, "escrow"), with_revision(escrow, "query", head_revision()):
            found = [(session.process, session.login, session.revision) for session in sessions_in(looking)]
    finally:
        looking.dispose()
        with engine.begin() as connection:
            connection.execute(text(f"DROP ROLE {', '.join(logins.values())}"))
    assert found == [("escrow", logins["escrow"], None), ("query", logins["escrow"], head_revision())]


def test_process_schema_revisions_are_visible_through_a_pooler_until_the_process_disconnects(
    cli, database_url, engine, tmp_path
):
    def seen():
        return [(session.process, session.revision) for session in sessions_in(engine)]

    with pgbouncer(database_url, tmp_path) as pooled:
        with before_0_8(pooled, "escrow") as old, with_revision(pooled, "payout", head_revision()):
            old.execute("SELECT 1")
            wait_until(
                lambda: seen() == [("escrow", None), ("payout", head_revision())], log=seen, timeout_s=20
            )
        wait_until(lambda: not seen(), log=seen, timeout_s=20)
