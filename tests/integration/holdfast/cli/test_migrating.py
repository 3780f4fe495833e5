"""`migrate` and `init` on a newer release's schema, and beside another transaction."""

import secrets
import shutil
from functools import partial

import psycopg
import pytest

from accounting.errors import CommandFailed
from holdfast import schema
from holdfast.deploy.installation import Installation, InstallRequest
from holdfast.deploy.urls import Login, with_login
from infra.postgres import open_transactions, revisions
from infra.postgres.migrate import migrate
from infra.postgres.revisions import head_revision
from infra.postgres.roles import role_name
from infra.settings import load_settings, read_schema
from tests.workflow_support.harness import DAY_SECONDS, ENCRYPTION_KEY, database_engine, unfinalized

NEWER = "9001"
INDEX = """
from alembic import op

revision, down_revision = "9001", "{before}"

def upgrade():
    with op.get_context().autocommit_block():
        op.execute("DROP INDEX CONCURRENTLY IF EXISTS next_idx")
        op.execute("CREATE INDEX CONCURRENTLY next_idx ON holds (currency)")
"""


@pytest.fixture
def owner(cli, database_url):
    with psycopg.connect(database_url, autocommit=True) as connection:
        yield connection


@pytest.fixture
def rolled_back(owner):
    """
    Simulate a rollback from a release that added a table and deferred a contraction.

    Return a function that checks the privilege on that table.
    """
    owner.execute(f"""
        CREATE TABLE notes ();
        GRANT SELECT ON notes TO {role_name("escrow")};
        ALTER TABLE alembic_version ADD COLUMN IF NOT EXISTS deferred text[];
        UPDATE alembic_version SET version_num = '{NEWER}', deferred = '{{9000}}'
    """)
    yield lambda: owner.execute(
        "SELECT has_table_privilege(%s, 'notes', 'SELECT')", [role_name("escrow")]
    ).fetchone()[0]
    owner.execute(f"""
        DROP TABLE notes;
        UPDATE alembic_version SET version_num = '{head_revision()}', deferred = NULL;
        UPDATE deployment SET oldest_code = '{head_revision()}'
    """)


def test_migrate_leaves_a_newer_schema_and_its_privileges_alone(cli, rolled_back):
    ran = cli("migrate")
    assert ran.exit_code == 0, ran.err
    assert f"unchanged: revision {NEWER} is newer" in ran.err, ran.err
    assert "--finalize" not in ran.out
    reported = cli("migrate", "--json").json
    assert [reported[name] for name in ("revision", "contraction_waiting", "roles_granted")] == [
        NEWER,
        None,
        False,
    ]
    assert rolled_back()


@pytest.mark.parametrize(
    "command",
    ["migrate --finalize", "migrate --finalize --ignore-connected", "database roles", "database roles --sql"],
)
def test_older_release_refuses_to_finalize_or_grant_on_a_newer_schema(cli, rolled_back, command):
    ran = cli(*command.split())
    assert ran.exit_code == 1, ran.err
    assert "the newer release" in ran.err, ran.err
    assert ran.out == "", ran.err
    assert rolled_back()


@pytest.mark.parametrize(
    ("change", "expected"),
    [
        (f"UPDATE deployment SET oldest_code = '{NEWER}'", "run the newer release"),
        ("UPDATE alembic_version SET version_num = 'ae1027a6acf'", "which is not Holdfast's"),
    ],
)
@pytest.mark.usefixtures("rolled_back")
def test_migrate_refuses_an_incompatible_or_foreign_schema(cli, owner, change, expected):
    owner.execute(change)
    ran = cli("migrate")
    assert ran.exit_code == 1, ran.err
    assert expected in ran.err, ran.err


@pytest.fixture
def init_request(tmp_path, database_url, broker_url, test_servers):
    """The request of an installation that was made by hand, with one login and one broker user."""
    assert test_servers.rabbitmq is not None, "run this without HOLDFAST_BROKER_URL"
    (tmp_path / "settings.env").write_text(
        f"HOLDFAST_DATABASE_URL='{database_url}'\nHOLDFAST_BROKER_URL='{broker_url}'\n"
        f"HOLDFAST_ENCRYPTION_KEY={ENCRYPTION_KEY}\nHOLDFAST_PASSWORD_PEPPERS=1:{ENCRYPTION_KEY}\n"
        f"HOLDFAST_DATABASE_SCHEMA={read_schema()}\nHOLDFAST_PROTECTION_DAY_SECONDS={DAY_SECONDS}\n"
    )
    management_url = test_servers.rabbitmq.management_url
    return InstallRequest(tmp_path, database_url, management_url, is_production=False)


def test_init_refuses_a_database_that_is_too_old_before_it_plans_a_step(init_request, harness):
    with unfinalized(harness.engine, "0154"), pytest.raises(CommandFailed, match="stop every process"):
        Installation(init_request)


def test_init_accepts_a_newer_schema_only_while_it_is_compatible(init_request, rolled_back, owner):
    [step] = [
        step for step in Installation(init_request).plan(pytest.fail) if "the schema" in step.description
    ]
    assert f"unchanged: revision {NEWER}" in step.description
    step.run()
    assert rolled_back()
    owner.execute(f"UPDATE deployment SET oldest_code = '{NEWER}'")
    with pytest.raises(CommandFailed, match="run the newer release"):
        Installation(init_request)


def test_migration_blocked_by_pg_dump_names_it_and_succeeds_when_repeated(
    owner, database_url, tmp_path, monkeypatch
):
    """
    The test calls `upgrade_database` directly, because the test suite's audit holds a snapshot open
    around each CLI command, which would also block the migration.
    """
    shutil.copytree(revisions.MIGRATIONS, tmp_path, dirs_exist_ok=True)
    (tmp_path / "versions" / f"{NEWER}_index.py").write_text(INDEX.format(before=head_revision()))
    with monkeypatch.context() as patch:
        patch.setattr(revisions, "MIGRATIONS", tmp_path)
        patch.setattr(open_transactions, "_BETWEEN_LOOKS_SECONDS", 0)
        patch.setattr(schema, "migrate", partial(migrate, lock_timeout_ms=100))
        with psycopg.connect(database_url, application_name="pg_dump") as dump:
            dump.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; SELECT FROM shops")
            name = rf"pg_dump \(login {dump.info.user}, database pid {dump.info.backend_pid}\)"
            with pytest.raises(CommandFailed, match=f"another transaction is open: .*{name}.* Repeat"):
                schema.upgrade_database(load_settings())
        migrate(database_url)
    is_valid = owner.execute(
        "SELECT indisvalid FROM pg_index WHERE indexrelid = 'next_idx'::regclass"
    ).fetchone()
    owner.execute(f"DROP INDEX next_idx; UPDATE alembic_version SET version_num = '{head_revision()}'")
    assert is_valid == (True,)


def test_lock_timeout_advises_repeating_the_command(cli, database_url, monkeypatch):
    monkeypatch.setenv("HOLDFAST_LOCK_TIMEOUT_MS", "100")
    with psycopg.connect(database_url) as other:
        other.execute("LOCK TABLE shops")
        ran = cli("shop", "list")
    assert ran.exit_code == 1
    assert "repeat the command when that transaction has ended" in ran.err


def test_unprivileged_login_can_identify_another_sessions_open_transaction(owner, database_url, monkeypatch):
    monkeypatch.setattr(open_transactions, "_BETWEEN_LOOKS_SECONDS", 0)
    login = Login(f"plain_{secrets.token_hex(4)}", secrets.token_hex(8))
    owner.execute(f"CREATE ROLE {login.name} LOGIN PASSWORD '{login.password}'")
    try:
        with (
            psycopg.connect(database_url, application_name="report") as report,
            database_engine(with_login(database_url, login)) as engine,
            engine.connect() as connection,
        ):
            report.execute("SELECT FROM shops")
            assert "report (login " in open_transactions.describe_long_transactions(connection)
    finally:
        owner.execute(f"DROP ROLE {login.name}")
