"""The files of views and functions equal the migrated database, and an edit becomes a migration."""

import shutil
from contextlib import contextmanager

import pytest
from sqlalchemy import NullPool, create_engine, text

from infra.postgres import revisions
from infra.postgres.definers import LOOK_AT_TEMPORARY_TABLES_LAST, TAKE_FROM_EVERYBODY
from infra.postgres.migrate import migrate
from infra.postgres.session import connection_arguments, prepare_sessions
from tools.definitions import FOLDER, find_changes, read_definitions, write_migration

_RIGHTS = text("""
    SELECT relname, relowner, CAST(relacl AS text), reloptions, false FROM pg_class
    WHERE relkind = 'v' AND relnamespace = 'public'::regnamespace
    UNION ALL
    SELECT proname, proowner, CAST(proacl AS text), proconfig, prosecdef FROM pg_proc
    WHERE pronamespace = 'public'::regnamespace
""")


@contextmanager
def installed(url, schema):
    migrate(url, schema=schema)
    arguments = connection_arguments(url, "test")
    engine = create_engine("postgresql+psycopg://", connect_args=arguments, poolclass=NullPool)
    prepare_sessions(engine, {}, schema=schema)
    with engine.connect() as connection:
        yield connection


@pytest.fixture(scope="module")
def migrated(blank_database_url):
    with installed(blank_database_url, "public") as connection:
        yield connection


@pytest.fixture
def folder(tmp_path):
    return shutil.copytree(FOLDER, tmp_path / "definitions")


def edit(folder, name, old, new):
    (path,) = folder.glob(f"*/{name}.sql")
    assert old in path.read_text()
    path.write_text(path.read_text().replace(old, new))


def test_view_and_function_definition_files_match_the_migrated_database(migrated):
    assert list(find_changes(migrated, read_definitions())) == [], "run `make migration NAME=...`"


@pytest.mark.parametrize(
    ("name", "old", "new", "error"),
    [
        ("signing_keys", " WITH (security_barrier)", "", "security_barrier"),
        ("suspend_shop", " SECURITY DEFINER", "", "SECURITY INVOKER"),
        ("note_progress", ", pg_temp", "", "search_path"),
        ("suspend_shop", "which text", "which varchar", "changes the arguments"),
        ("bank_reach", "SELECT reach", "SELECT reach AS other", "cannot change name of view column"),
        ("bank_reach", "VIEW bank_reach", "VIEW other", "must begin with"),
        ("transfer_gate", "{{ in_review() }}", "{{ misspelled }}", "undefined"),
    ],
)
def test_an_unsafe_or_broken_edit_is_refused(migrated, folder, *, name, old, new, error):
    edit(folder, name, old, new)
    with pytest.raises(SystemExit, match=f"{name}.sql.*{error}"):
        find_changes(migrated, read_definitions(folder))


def test_a_missing_file_is_reported(migrated, folder):
    (folder / "views/entries.sql").unlink()
    with pytest.raises(SystemExit, match="entries has no file"):
        find_changes(migrated, read_definitions(folder))


def test_migration_generated_from_edited_definitions_applies_to_any_schema_and_keeps_grants(
    migrated, blank_database_url, folder, monkeypatch
):
    awkward = r'100% :name \n """'
    edit(folder, "transfer_gate", "'_house'", "'_other'")
    edit(folder, "freeze_seller", "has no seller", "lacks the seller")
    edit(folder, "note_progress", "IS NOT NULL", "<> ''")
    edit(folder, "signing_keys", "use = 'sig'", "use = 'sig' AND kid NOT IN (TABLE unusual)")
    (folder / "views/unusual.sql").write_text(f"CREATE OR REPLACE VIEW unusual AS SELECT '{awkward}' AS kid;")
    definitions = read_definitions(folder)
    changes = find_changes(migrated, definitions)
    assert sorted(changes) == ["freeze_seller", "note_progress", "signing_keys", "transfer_gate", "unusual"]

    with installed(blank_database_url, "elsewhere") as other:
        assert find_changes(other, read_definitions()) == {}
        with other.begin():
            other.execute(text(LOOK_AT_TEMPORARY_TABLES_LAST))
            other.execute(text(TAKE_FROM_EVERYBODY))
            other.execute(text("GRANT SELECT ON transfer_gate, signing_keys TO pg_monitor"))
            other.execute(text("GRANT EXECUTE ON FUNCTION freeze_seller TO pg_monitor"))
            rights = sorted(other.execute(_RIGHTS))
        copy = shutil.copytree(revisions.MIGRATIONS, folder.parent / "migrations")
        monkeypatch.setattr(revisions, "MIGRATIONS", copy)
        written = write_migration("edited", changes)
        shutil.rmtree(folder)
        migrate(blank_database_url, schema="elsewhere", to=written.name[:4])

        assert find_changes(other, definitions) == {}
        assert other.scalar(text("TABLE unusual")) == awkward
        assert sorted(row for row in other.execute(_RIGHTS) if row.relname != "unusual") == rights
    assert find_changes(migrated, read_definitions()) == {}
