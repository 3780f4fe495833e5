"""
Schema revisions, and whether this code is compatible with a database's revision.

There are two kinds of migration, distinguished by file name. Most *expand*: they only add, so the previous
release keeps running. A `NNNN_contract_….py` removes what no running code uses, and is run separately once
every process of older releases has stopped. Later expand migrations do not wait for it, so the current
revision does not imply that an earlier contraction has run. Skipped ones are recorded in
`alembic_version.deferred`, and an expand migration must work with or without them. See
docs/internals/changing.md.

Every process checks at startup, so only file names are read: loading Alembic and the migrations is slow.
"""

from functools import cache
from pathlib import Path
from typing import Final, NamedTuple

from sqlalchemy import Connection, text
from sqlalchemy.exc import ProgrammingError

from infra.postgres.namespace import connector_schema, schema_of
from infra.settings import PUBLIC_SCHEMA

MIGRATIONS = Path(__file__).parent / "migrations"

# The only release whose processes may run beside this code, and its schema revision.
PREVIOUS_RELEASE: Final = "0.13.0"
PREVIOUS_REVISION: Final = "0166"

# The database's revision, and the oldest that its code must know. That is empty if any code is admitted, as
# in the first schemas, which have no such column. It is null in a new database, which has no such row.
_REVISIONS: Final = text("""
    SELECT coalesce((SELECT version_num FROM alembic_version), ''),
           (SELECT coalesce(to_jsonb(d) ->> 'oldest_code', '') FROM deployment AS d)
""")
_TOO_OLD: Final = (
    f"this database was never finalized by release {PREVIOUS_RELEASE} or a later one: let the work queues"
    " drain, stop every process, and run `holdfast migrate --finalize` as its owner (see"
    " docs/operate/upgrade.md)"
)


class Script(NamedTuple):
    """One migration, as its file's name describes it."""

    revision: str
    contracts: bool


def _scripts() -> tuple[Script, ...]:
    """All migrations, oldest first."""
    return _scripts_in(MIGRATIONS)


@cache
def _scripts_in(folder: Path) -> tuple[Script, ...]:
    names = sorted(path.name.partition("_") for path in folder.glob("versions/[0-9]*.py"))
    return tuple(Script(revision, subject.startswith("contract_")) for revision, _, subject in names)


def find_installations(connection: Connection) -> dict[str, bool]:
    """Return each schema of this database that holds Holdfast's tables, and whether it has been renamed."""
    # A renamed schema has left its connector's schema behind, or its functions still search the old name.
    found = connection.execute(
        text("""
            SELECT nspname, nspname <> 'public' AND (
                NOT EXISTS (SELECT FROM pg_namespace WHERE nspname = own.nspname || '_connector')
                OR EXISTS (
                    SELECT FROM pg_proc, unnest(proconfig) AS setting
                    WHERE pronamespace = own.oid AND proname = 'give_instruction'
                      AND setting LIKE 'search_path=%'
                      AND nspname <> ALL (regexp_split_to_array(setting, '[=", ]+'))))
            FROM pg_namespace AS own
            WHERE 2 = (SELECT count(*) FROM pg_class
                       WHERE relnamespace = own.oid AND relname IN ('alembic_version', 'deployment'))
            ORDER BY nspname
        """)
    )
    return {name: is_renamed for name, is_renamed in found}  # noqa: C416 - a result is not a mapping


def _original_name(connection: Connection, schema: str) -> str:
    """Return the name under which a schema was created, which its functions still search."""
    setting = connection.scalar(
        text("""
            SELECT setting FROM pg_proc JOIN pg_namespace ON pg_namespace.oid = pronamespace,
                                unnest(proconfig) AS setting
            WHERE nspname = :schema AND proname = 'give_instruction' AND setting LIKE 'search_path=%'
        """),
        {"schema": schema},
    )
    names = (name.strip(' "') for name in (setting or "").partition("=")[2].split(","))
    return next((name for name in names if name not in {"", "pg_catalog", "pg_temp"}), PUBLIC_SCHEMA)


def misplaced_schema(connection: Connection) -> str | None:
    """Return an error message if this installation's tables are in a schema that has been renamed."""
    schema = schema_of(connection)
    found = find_installations(connection)
    suspects = found if schema == PUBLIC_SCHEMA and schema not in found else [schema]
    renamed = next((name for name in suspects if found.get(name)), None)
    if renamed is None:
        return None
    original = _original_name(connection, renamed)
    place = f"Holdfast's tables are in the schema `{renamed}`"
    if original == renamed:
        return f"{place}, but `{connector_schema(renamed)}` is missing: restore it, or rename it back"
    cause = f"{place}, but their functions and roles use its original name, `{original}`: rename it back"
    if original != PUBLIC_SCHEMA:
        return f"{cause}, and `{connector_schema(original)}` too if that was renamed"
    return (
        f'{cause} with `DROP SCHEMA IF EXISTS public; ALTER SCHEMA "{renamed}" RENAME TO public`. That fails'
        " unless `public` is empty; then move its objects to another schema, and do not add CASCADE"
    )


def _missing_schema(connection: Connection) -> str:
    schema = schema_of(connection)
    found = find_installations(connection)
    if schema in found and not connection.execute(text("SELECT current_schema()")).scalar_one():
        return (
            f"this login may not use the schema `{schema}`: check HOLDFAST_DATABASE_SCHEMA, and that the"
            " login is in one of that installation's group roles"
        )
    if others := sorted(found.keys() - {schema}):
        return (
            f"Holdfast's tables are in the schema `{'`, `'.join(others)}`, not in `{schema}`: set"
            " HOLDFAST_DATABASE_SCHEMA, or run `holdfast migrate` for a new installation"
        )
    return f"the database has no schema, this code needs {needed_revision()}: run `holdfast migrate`"


def scripts_after(current: str) -> tuple[Script, ...]:
    """Return the migrations after a revision; empty if this code does not know the revision."""
    scripts = _scripts()
    position = next((i for i, script in enumerate(scripts) if script.revision == current), None)
    return () if position is None else scripts[position + 1 :]


def deferred_contractions(connection: Connection) -> list[str]:
    """Return the contract migrations up to the current revision that have not run, oldest first."""
    if not current_revision(connection):
        return []
    # The column exists only in a database where a contraction was ever deferred.
    deferred = connection.execute(text("SELECT to_jsonb(v) -> 'deferred' FROM alembic_version AS v"))
    return list(deferred.scalar_one() or ())


def pending_contraction(connection: Connection) -> str | None:
    """Return the first contract migration that waits for older releases to stop, if any."""
    later = [script.revision for script in scripts_after(current_revision(connection)) if script.contracts]
    return next(iter(deferred_contractions(connection) + later), None)


def head_revision() -> str:
    """Return the newest schema revision that this code knows."""
    return _scripts()[-1].revision


def needed_revision() -> str:
    """Return the oldest revision that this code can run on: the last expand migration."""
    return next(script.revision for script in reversed(_scripts()) if not script.contracts)


def current_revision(connection: Connection) -> str:
    """Return the revision that the database is at; empty for a database without our schema."""
    if connection.execute(text("SELECT to_regclass('alembic_version') IS NULL")).scalar_one():
        return ""
    return connection.execute(text("SELECT version_num FROM alembic_version")).scalar_one_or_none() or ""


def find_unknown_revision(connection: Connection) -> str | None:
    """Return the database's revision if this code does not know it, as after a rollback."""
    current = current_revision(connection)
    return current if current and all(script.revision != current for script in _scripts()) else None


def schema_problem(connection: Connection) -> str | None:
    """
    Return why this code cannot use the database's schema, and what to do; None if it can.

    A newer schema is compatible as long as it has only expanded; rolling upgrades rely on that. A contract
    migration records the oldest code that it still supports.
    """
    return _describe_problem(connection, *_read_revisions(connection))


def _describe_problem(connection: Connection, current: str, oldest_code: str | None) -> str | None:
    if current and schema_of(connection) != PUBLIC_SCHEMA and (renamed := misplaced_schema(connection)):
        return renamed
    known = [script.revision for script in _scripts()]
    if current in known:
        if _is_too_old(oldest_code):
            return _TOO_OLD
        if known.index(current) >= known.index(needed_revision()):
            return None
        return f"the database is at {current}, this code needs {needed_revision()}: run `holdfast migrate`"
    if not current:
        return misplaced_schema(connection) or _missing_schema(connection)
    return _describe_exclusion(current, oldest_code)


def _read_revisions(connection: Connection) -> tuple[str, str | None]:
    """Return the values of `_REVISIONS` for a database that may have any schema, or none."""
    has_tables = text("SELECT num_nulls(to_regclass('alembic_version'), to_regclass('deployment')) = 0")
    if not connection.scalar(has_tables):
        return current_revision(connection), None
    current, oldest_code = connection.execute(_REVISIONS).one()
    return current, oldest_code


def admits_code_before(connection: Connection, revision: str) -> bool:
    """Whether code from before a revision may use the database, which may have any schema, or none."""
    if connection.scalar(text("SELECT to_regclass('deployment') IS NULL")):
        return False
    # The first schemas have no such column. A database without the row is new.
    query = text("SELECT coalesce(to_jsonb(d) ->> 'oldest_code', '') < :revision FROM deployment AS d")
    return bool(connection.scalar(query, {"revision": revision}))


def _is_too_old(oldest_code: str | None) -> bool:
    return oldest_code is not None and oldest_code < PREVIOUS_REVISION


def too_old_problem(connection: Connection) -> str | None:
    """Return an error message if the database still admits code from before the previous release."""
    _, oldest_code = _read_revisions(connection)
    return _TOO_OLD if _is_too_old(oldest_code) else None


def find_oldest_code(connection: Connection) -> str | None:
    """Return the schema revision that code must know to run on this database, if one is recorded."""
    return connection.execute(text("SELECT oldest_code FROM deployment")).scalar_one_or_none()


def exclusion_problem(connection: Connection) -> str | None:
    """Return an error message if a newer release has locked this code out; waiting never cures that."""
    return _describe_exclusion(*_read_revisions(connection))


class SchemaCheck(NamedTuple):
    """The `schema_problem`, and the `too_old_problem` or `exclusion_problem`, which waiting never cures."""

    problem: str | None
    lasting_problem: str | None


def check_schema(connection: Connection) -> SchemaCheck:
    """Check the schema of a running process, usually in one statement. It needs autocommit mode."""
    try:
        current, oldest_code = connection.execute(_REVISIONS).one()
    except ProgrammingError:
        return SchemaCheck(schema_problem(connection), None)
    lasting_problem = _TOO_OLD if _is_too_old(oldest_code) else _describe_exclusion(current, oldest_code)
    return SchemaCheck(_describe_problem(connection, current, oldest_code), lasting_problem)


def _describe_exclusion(current: str, oldest_code: str | None) -> str | None:
    known = {script.revision for script in _scripts()}
    if not oldest_code or oldest_code in known or not current or current in known:
        return None
    return (
        f"the database is at revision {current} and needs code that knows {oldest_code}; this code knows"
        f" {head_revision()}: run the newer release"
    )
