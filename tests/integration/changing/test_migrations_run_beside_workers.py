"""Migrations run beside live workers: none takes a long lock or removes what older code needs."""

import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import psycopg
import pytest
from alembic import command
from alembic.script import ScriptDirectory
from sqlalchemy import Engine, create_engine, event, text
from sqlalchemy.exc import OperationalError

from infra.postgres import migrate as migrations
from infra.postgres import revisions
from infra.postgres.migrate import migrate
from infra.postgres.revisions import current_revision, schema_problem
from tests.integration.changing.migration_lint import Migration, SentStatement, problems_of

# The first release's own migrations build an empty database; no older code ever ran on what they change.
FIRST_RELEASE = "0002"
_ALEMBICS_OWN = re.compile(r"alembic_version|^SELECT pg_catalog\.pg_class\.relname")


@pytest.fixture
def blank(databases: Any) -> Iterator[str]:
    name = databases.create()
    yield databases.url(name)
    databases.drop(name)


def _engine(url: str) -> Engine:
    return create_engine("postgresql+psycopg://" + url.split("://", 1)[1])


def record_migrations(url: str) -> list[Migration]:
    """Run all migrations after the first release's, one by one, and record their statements."""
    migrate(url, to=FIRST_RELEASE)
    engine = _engine(url)
    sent: list[SentStatement] = []

    def note(connection: Any, _cursor: Any, statement: str, *_: Any) -> None:
        sent.append(SentStatement(statement, in_transaction=not _autocommits(connection)))

    event.listen(engine, "before_cursor_execute", note)
    made = []
    with engine.connect() as connection:
        for script in revisions.scripts_after(FIRST_RELEASE):
            before = _files(connection)
            connection.rollback()
            sent.clear()
            command.upgrade(migrations._config(connection), script.revision)
            connection.commit()
            statements = tuple(statement for statement in sent if not _ALEMBICS_OWN.search(statement.sql))
            after = _files(connection)
            made.append(
                Migration(
                    revision=script.revision,
                    contracts=script.contracts,
                    statements=statements,
                    existing=frozenset(before),
                    rewritten=frozenset(
                        table for table in before if table in after and before[table] != after[table]
                    ),
                )
            )
    engine.dispose()
    return made


def _autocommits(connection: Any) -> bool:
    return bool(connection.connection.dbapi_connection.autocommit)


def _files(connection: Any) -> dict[str, int]:
    rows = connection.execute(
        text("""
            SELECT relname, pg_relation_filenode(oid) AS file FROM pg_class
            WHERE relnamespace = 'public'::regnamespace AND relkind = 'r'
        """)
    )
    return {row.relname: row.file for row in rows}


def test_migration_file_names_sort_in_alembics_order() -> None:
    """Processes derive the order from the file names alone."""
    *later, first = ScriptDirectory.from_config(migrations._config()).walk_revisions()
    named = [script.revision for script in revisions.scripts_after(first.revision)]
    assert named == [script.revision for script in reversed(later)]


def test_no_migration_blocks_workers_or_breaks_the_previous_release(blank: str) -> None:
    made = record_migrations(blank)
    assert made, "there are migrations after the first release"
    assert {migration.revision: problems_of(migration) for migration in made if problems_of(migration)} == {}


@pytest.mark.parametrize(
    ("statement", "complaint"),
    [
        ("CREATE INDEX x ON payments (shop_id)", "without CONCURRENTLY"),
        ("CREATE UNIQUE INDEX x ON payments (shop_id)", "without CONCURRENTLY"),
        ("CREATE INDEX CONCURRENTLY x ON payments (shop_id)", "inside a transaction"),
        ("ALTER TABLE holds ADD COLUMN x text NOT NULL", "NOT NULL column"),
        ("ALTER TABLE holds ADD COLUMN x uuid DEFAULT gen_random_uuid()", "no constant"),
        ("ALTER TABLE holds ALTER COLUMN currency TYPE varchar(3)", "another type"),
        ("ALTER TABLE holds ALTER COLUMN released_at SET NOT NULL", "only a contract migration"),
        ("ALTER TABLE holds DROP COLUMN rearmed_at", "only a contract migration"),
        ("ALTER TABLE holds RENAME COLUMN rearmed_at TO x", "only a contract migration"),
        (
            "ALTER TABLE holds DROP CONSTRAINT x, ADD CONSTRAINT y CHECK (true) NOT VALID",
            "only a contract migration",
        ),
        ("DROP TABLE inbox", "only a contract migration"),
        ("ALTER TABLE holds ADD CONSTRAINT x CHECK (amount_minor > 0)", "without NOT VALID"),
        (
            "ALTER TABLE holds ADD CONSTRAINT x FOREIGN KEY (payment_id) REFERENCES payments",
            "without NOT VALID",
        ),
        ("ALTER TABLE holds ADD CONSTRAINT x UNIQUE (order_id)", "USING INDEX"),
        ("UPDATE payments SET reason = NULL", "in one go"),
        ("DELETE FROM events", "in one go"),
        ("LOCK TABLE payments IN EXCLUSIVE MODE", "on purpose"),
        ("SET lock_timeout = 0", "time-out"),
    ],
)
def test_lint_reports_each_unsafe_statement(statement: str, complaint: str) -> None:
    existing = frozenset({"payments", "holds", "inbox", "events"})
    migration = Migration("9999", False, (SentStatement(statement, in_transaction=True),), existing)
    [problem] = problems_of(migration)
    assert complaint in problem


def test_lint_reports_validating_a_constraint_in_the_transaction_that_adds_it() -> None:
    statements = (
        SentStatement("ALTER TABLE holds ADD CONSTRAINT x CHECK (amount_minor > 0) NOT VALID", True),
        SentStatement("ALTER TABLE holds VALIDATE CONSTRAINT x", True),
    )
    [problem] = problems_of(Migration("9999", False, statements, frozenset({"holds"})))
    assert "migration of its own" in problem


def test_lint_reports_a_migration_that_cannot_be_retried_after_a_timeout() -> None:
    statements = (
        SentStatement("CREATE TABLE fresh (x integer)", True),
        SentStatement("CREATE INDEX CONCURRENTLY x ON holds (shop_id)", False),
    )
    [problem] = problems_of(Migration("9999", False, statements, frozenset({"holds"})))
    assert "when the migration is repeated" in problem


def test_lint_reports_a_table_rewrite() -> None:
    migration = Migration("9999", False, (), frozenset({"holds"}), rewritten=frozenset({"holds"}))
    assert problems_of(migration) == ["holds: every row is written again"]


def test_lint_accepts_harmless_statements() -> None:
    harmless = [
        "CREATE TABLE fresh (x integer PRIMARY KEY)",
        "CREATE INDEX y ON fresh (x)",
        "CREATE INDEX z ON shops (state)",
        "ALTER TABLE holds ADD COLUMN x text",
        "ALTER TABLE holds ADD COLUMN y integer DEFAULT 0 NOT NULL",
        "ALTER TABLE holds ADD COLUMN z integer, ADD CONSTRAINT c CHECK (z > 0 OR y IS NOT NULL) NOT VALID",
        "ALTER TABLE holds ADD CONSTRAINT x CHECK (amount_minor > 0) NOT VALID",
    ]
    statements = tuple(SentStatement(sql, in_transaction=True) for sql in harmless)
    assert problems_of(Migration("9999", False, statements, frozenset({"holds", "shops"}))) == []


def test_contract_migration_must_set_the_oldest_compatible_code() -> None:
    drop = SentStatement("ALTER TABLE holds DROP COLUMN rearmed_at", in_transaction=True)
    mark = SentStatement("UPDATE deployment SET oldest_code = '9998'", in_transaction=True)
    existing = frozenset({"holds", "deployment"})
    [problem] = problems_of(Migration("9999", True, (drop,), existing))
    assert "oldest_code" in problem
    assert problems_of(Migration("9999", True, (drop, mark), existing)) == []


@pytest.mark.parametrize(("index", "problems"), [("holds_due_idx", 0), ("payments_reference_key", 1)])
def test_lint_reports_dropping_a_unique_index_but_not_an_ordinary_one(index, problems) -> None:
    drop = SentStatement(f"DROP INDEX CONCURRENTLY IF EXISTS {index}", in_transaction=False)
    assert len(problems_of(Migration("9999", True, (drop,), frozenset({"holds", "payments"})))) == problems


def test_migration_that_gets_no_lock_times_out_without_changes(blank: str) -> None:
    migrate(blank, to=FIRST_RELEASE)
    with psycopg.connect(blank) as worker:
        worker.execute("LOCK TABLE deployment IN ROW EXCLUSIVE MODE")
        with pytest.raises(OperationalError, match="lock timeout"):
            migrate(blank, to="0003", lock_timeout_ms=200)
    engine = _engine(blank)
    with engine.connect() as connection:
        assert current_revision(connection) == FIRST_RELEASE
    engine.dispose()
    migrate(blank)


# What alembic knows after the next release's migrations; each is one file.
_EXPANDING = """
revision, down_revision = "{revision}", "{before}"

def upgrade() -> None:
    from alembic import op
    op.execute("ALTER TABLE holds ADD COLUMN note_{revision} text")
"""
_CONTRACTING = """
revision, down_revision = "{revision}", "{before}"

def upgrade() -> None:
    from alembic import op
    op.execute("ALTER TABLE holds DROP COLUMN note_{before}")
    op.execute("UPDATE deployment SET oldest_code = '{before}'")
"""


@pytest.fixture
def next_release(tmp_path: Path) -> Path:
    """The migrations of an imagined next release: one that expands and one that contracts."""
    folder = tmp_path / "migrations"
    (folder / "versions").mkdir(parents=True)
    for path in (*revisions.MIGRATIONS.glob("*.py"), *revisions.MIGRATIONS.glob("versions/*.py")):
        (folder / path.relative_to(revisions.MIGRATIONS)).write_text(path.read_text())
    head = revisions.head_revision()
    for revision, before, name, source in (
        ("9001", head, "9001_notes.py", _EXPANDING),
        ("9002", "9001", "9002_contract_notes.py", _CONTRACTING),
    ):
        (folder / "versions" / name).write_text(source.format(revision=revision, before=before))
    return folder


def test_older_code_accepts_an_expanded_schema_and_refuses_a_contracted_one(
    blank: str, next_release: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    migrate(blank)
    engine = _engine(blank)

    def as_new_code() -> pytest.MonkeyPatch:
        monkeypatch.setattr(revisions, "MIGRATIONS", next_release)
        return monkeypatch

    with engine.begin() as connection:
        connection.execute(
            text(
                "INSERT INTO deployment (deployment_id, protection_day_seconds, oldest_code)"
                " VALUES (1, 86400, :oldest)"
            ),
            {"oldest": revisions.PREVIOUS_REVISION},
        )
        assert schema_problem(connection) is None
    with engine.connect() as connection:
        as_new_code()
        assert "run `holdfast migrate`" in (schema_problem(connection) or "")
        connection.rollback()
        migrate(blank)
        assert current_revision(connection) == "9001", "what contracts waits for the last old process"
        assert revisions.pending_contraction(connection) == "9002"
        assert schema_problem(connection) is None
        monkeypatch.undo()
        assert schema_problem(connection) is None, "old code goes on, and may be started again"
        connection.rollback()
        as_new_code()
        migrate(blank, contract=True)
        assert current_revision(connection) == "9002"
        assert schema_problem(connection) is None
        monkeypatch.undo()
        assert "run the newer release" in (schema_problem(connection) or "")
    engine.dispose()


def _has_index(connection: Any, name: str) -> bool:
    return connection.execute(text("SELECT to_regclass(:name) IS NOT NULL"), {"name": name}).scalar_one()


@pytest.mark.parametrize(("start", "oldest_code"), [("0013", None), ("0057", None), ("0057", "9001")])
def test_migrate_defers_a_contraction_and_runs_the_expand_migrations_after_it(
    blank: str, next_release: Path, monkeypatch: pytest.MonkeyPatch, start: str, oldest_code: str | None
) -> None:
    migrate(blank, to=start)
    engine = _engine(blank)
    with engine.begin() as connection:
        connection.execute(
            text(
                "INSERT INTO deployment (deployment_id, protection_day_seconds, oldest_code)"
                " VALUES (1, 86400, :oldest_code)"
            ),
            {"oldest_code": oldest_code},
        )
    monkeypatch.setattr(revisions, "MIGRATIONS", next_release)
    for _ in range(2):
        migrate(blank)
        with engine.connect() as connection:
            assert current_revision(connection) == "9001"
            assert revisions.pending_contraction(connection) == "0058"
            assert _has_index(connection, "payments_bank_reference_key")
            assert connection.scalar(text("SELECT oldest_code FROM deployment")) == oldest_code
    with psycopg.connect(blank) as worker:
        worker.execute("LOCK TABLE deployment IN SHARE MODE")
        with pytest.raises(OperationalError, match="lock timeout"):
            migrate(blank, contract=True, lock_timeout_ms=200)
    with engine.connect() as connection:
        assert revisions.pending_contraction(connection) == "0058", "an interrupted contraction stays pending"
    migrate(blank, contract=True, to="9001")
    with engine.connect() as connection:
        assert revisions.pending_contraction(connection) == "9002"
        assert not _has_index(connection, "payments_bank_reference_key")
        oldest = connection.scalar(text("SELECT oldest_code FROM deployment"))
        assert oldest == (oldest_code or "0166"), "the last contraction that excludes older code"
    engine.dispose()
