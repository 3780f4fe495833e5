"""
Every release's database opens, and one from before the previous release only by `migrate --finalize`.

`release_*/workload_database.json.xz` has the rows that the release's workers stored.
"""

import psycopg
import pytest
from sqlalchemy import text

from infra.messaging.outbox import CommandRow
from infra.postgres.deployment import find_disputes_direct_since
from infra.postgres.revisions import current_revision
from infra.postgres.rights_check import find_missing_rights
from infra.settings import load_settings
from infra.startup import WrongDeployment
from tests.integration.changing import filed_reports
from tests.integration.changing.audited import assert_ledger_is_consistent
from tests.integration.changing.releases import PREVIOUS, RELEASES, WORKLOAD_DATABASE, messages_of
from tests.integration.command_support.proven import Team, runner
from tests.workflow_support.banks import SETTLED, ScriptedBank
from tests.workflow_support.harness import Harness, database_engine
from workers.runtime.process import check_deployment

STEP = "let the work queues drain, stop every process, and run `holdfast migrate --finalize`"


def for_releases(*releases):
    return pytest.mark.parametrize("release", releases, ids=lambda folder: folder.name)


@pytest.fixture
def owner(release, databases, monkeypatch, capsys):
    """The owner of a release's database, which was moved to this server."""
    name = databases.create()
    url = databases.url(name)
    for variable, value in filed_reports.variables(url).items():
        monkeypatch.setenv(variable, value)
    filed_reports.restore_database(url, filed_reports.load(release / WORKLOAD_DATABASE))
    yield Team(url, runner(monkeypatch, capsys)).owner()
    databases.drop(name)


@pytest.fixture
def engine(owner):
    with database_engine(owner.url) as engine:
        yield engine


def succeed(owner, *arguments):
    ran = owner(*arguments)
    assert ran.exit_code == 0, ran.err


def finalize(owner):
    """The workload has registered no operator, and release 0.1 knew none."""
    assert "holdfast operator add" in owner("migrate", "--finalize", "--one-operator").err
    succeed(owner, "operator", "add", "ada", "--login", owner.login, "--role", "admin", "--why", "upgrade")
    succeed(owner, "migrate", "--finalize", "--one-operator")


def unpublished_commands(engine):
    """Return the commands that old code has committed and that still wait to be executed."""
    with engine.connect() as connection:
        rows = connection.execute(
            text("""
                SELECT queue, command, CAST(arguments AS text) AS arguments FROM outbox
                WHERE queue IS NOT NULL
            """)
        )
        return [CommandRow(row.queue, row.command, row.arguments) for row in rows]


def assert_is_refused(owner, engine):
    for command in (["migrate"], ["shop", "list"], ["audit"], ["payouts", "pause", "--why", "test"]):
        ran = owner(*command)
        assert ran.exit_code == 1, command
        assert STEP in ran.err, command
    with pytest.raises(WrongDeployment, match=STEP):
        check_deployment(engine, load_settings())


@pytest.mark.matrix(keep=2)
@for_releases(*RELEASES)
def test_finalized_database_passes_the_audit_and_continues_its_waiting_commands(release, owner, engine):
    finalize(owner)
    succeed(owner, "recover", "rebuild-rollup", "--why", "moved")
    check_deployment(engine, load_settings())
    with engine.connect() as connection:
        assert find_missing_rights(connection) == []
        had_old_disputes = messages_of(release)["revision"] < "0116"
        assert (find_disputes_direct_since(connection) is not None) == had_old_disputes
    assert_ledger_is_consistent(engine)

    harness = Harness(engine, bank=ScriptedBank(submit=[SETTLED], find=[SETTLED]))
    commands = unpublished_commands(engine)
    assert {row.command for row in commands} >= {"hold_funds", "release_hold", "submit_transfer"}
    for row in commands:
        harness.handle(row)
    harness.run()
    harness.close()
    assert_ledger_is_consistent(engine)


@for_releases(RELEASES[0], RELEASES[RELEASES.index(PREVIOUS) - 1])
def test_older_database_is_refused_unchanged_until_it_is_finalized(release, owner, engine):
    assert_is_refused(owner, engine)
    with engine.connect() as connection:
        assert current_revision(connection) == messages_of(release)["revision"]

    # This migrates, and then stops for lack of operators.
    assert owner("migrate", "--finalize").exit_code == 1
    assert_is_refused(owner, engine)


@for_releases(PREVIOUS)
def test_previous_releases_database_runs_unfinalized_unless_it_admits_older_code(owner, engine):
    succeed(owner, "migrate")
    succeed(owner, "shop", "list")

    with psycopg.connect(owner.url) as connection:
        connection.execute("UPDATE deployment SET oldest_code = '0154'")
    assert_is_refused(owner, engine)
