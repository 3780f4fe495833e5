"""
`python -m tools.definitions NAME`: write the migration for edits in infra/postgres/definitions/.

- The files are Jinja templates. They can define macros, and call `comparable_sql`, `kinds_sql` and the
  fragments in accounting/facts.py, which queries share too. The audit has its own copies.
- Grants survive. Give a new view or function its rights in infra/postgres/roles.py.
- A view can only gain columns, at the end. Add the table columns that it needs in an earlier migration.
- A function keeps its arguments and its result's columns, which older code uses. For others, add a function.
- Write `SET search_path = pg_catalog, public, pg_temp` unquoted, so that it is translated for other schemas.
"""

import re
import sys
from graphlib import TopologicalSorter
from pathlib import Path
from typing import NamedTuple

from jinja2 import StrictUndefined, Template, TemplateError
from sqlalchemy import Connection, NullPool, create_engine, text
from sqlalchemy.exc import DBAPIError

from accounting import facts
from infra.postgres import revisions
from infra.postgres.definers import LOOK_AT_TEMPORARY_TABLES_LAST
from infra.postgres.references import comparable_sql
from infra.postgres.session import connection_arguments
from ledger.posting_causes import CauseKind, InTotals, find_kinds
from tools.schema_file import migrated_database

FOLDER = revisions.MIGRATIONS.parent / "definitions"

_INSTALLED = text(r"""
    SELECT relname, pg_get_viewdef(oid), coalesce(reloptions, '{}')
    FROM pg_class WHERE relkind = 'v' AND relnamespace = 'public'::regnamespace
    UNION ALL
    SELECT proname, regexp_replace(pg_get_functiondef(oid), '\s*(\n|\$function\$)\s*', '\1', 'g'),
           proconfig || ARRAY[CASE WHEN prosecdef THEN 'SECURITY DEFINER' ELSE 'SECURITY INVOKER' END]
    FROM pg_proc WHERE pronamespace = 'public'::regnamespace
""")
_MIGRATION = '''\
"""{title}. Written by `make migration`."""

from alembic import op

revision = "{revision}"
down_revision = "{head}"

_STATEMENTS = [
{statements}]


def upgrade() -> None:
    for statement in _STATEMENTS:
        op.get_bind().exec_driver_sql(statement, execution_options={{"no_parameters": True}})
'''


class _Installed(NamedTuple):
    source: str  # as PostgreSQL prints it, without a function's indentation
    attributes: list[str]


def kinds_sql(in_totals: str, *causes: str) -> str:
    """List the posting kinds that `ledger.posting_causes` declares with these values, for an `IN`."""
    return ", ".join(f"'{kind}'" for kind in sorted(find_kinds(InTotals(in_totals), *map(CauseKind, causes))))


def read_definitions(folder: Path = FOLDER) -> dict[str, str]:
    """Return each view's and function's statement with its macros expanded, after those that it uses."""
    statements = {}
    for path in sorted(folder.glob("*/*.sql")):
        try:
            template = Template(path.read_text(), undefined=StrictUndefined)
            expanded = template.render(vars(facts), comparable_sql=comparable_sql, kinds_sql=kinds_sql)
        except TemplateError as error:
            raise SystemExit(f"{path.name}: {error}") from None
        statement = re.sub(r"\A(\s|--.*)*", "", expanded)
        if not re.match(rf"CREATE OR REPLACE (VIEW|FUNCTION) {path.stem}\b", statement):
            raise SystemExit(f"{path.name} must begin with CREATE OR REPLACE VIEW or FUNCTION {path.stem}")
        statements[path.stem] = statement
    uses = {
        name: [word for word in re.findall(r"--.*|'[^']*'|\w+", sql) if word in statements and word != name]
        for name, sql in statements.items()
    }
    return {name: statements[name] for name in TopologicalSorter(uses).static_order()}


def _find_installed(connection: Connection) -> dict[str, _Installed]:
    found = {}
    for name, source, attributes in connection.execute(_INSTALLED):
        if name in found:
            raise SystemExit(f"{name}.sql changes the arguments, which older code uses: add a new function")
        found[name] = _Installed(source, sorted(attributes))
    return found


def find_changes(connection: Connection, definitions: dict[str, str]) -> dict[str, str]:
    """Return the definitions that differ from a newly migrated database, which is left as it is."""
    with connection.begin() as transaction:
        # Every installation has this hardening, so a file that lacks it would undo it.
        connection.execute(text(LOOK_AT_TEMPORARY_TABLES_LAST))
        before = _find_installed(connection)
        for name, statement in definitions.items():
            try:
                connection.exec_driver_sql(statement, execution_options={"no_parameters": True})
            except DBAPIError as error:
                raise SystemExit(f"{name}.sql: {error.orig}") from None
        after = _find_installed(connection)
        transaction.rollback()
    for name, new in after.items():
        if name not in definitions:
            raise SystemExit(f"{name} has no file: add {name}.sql, or drop it in a contract migration")
        if name in before and before[name].attributes != new.attributes:
            raise SystemExit(
                f"{name}.sql changes {before[name].attributes} to {new.attributes}:"
                " restore them, or ALTER them in a migration of your own first"
            )
    return {name: statement for name, statement in definitions.items() if before.get(name) != after[name]}


def write_migration(name: str, changes: dict[str, str]) -> Path:
    """Write the next migration, with a copy of each statement."""
    head = revisions.head_revision()
    revision = f"{int(head) + 1:04}"
    statements = ""
    for statement in changes.values():
        escaped = statement.replace("\\", "\\\\").replace('"""', r"\"\"\"")
        statements += f'    """\n{escaped}\n""",\n'
    title = name.replace("_", " ").capitalize()
    path = revisions.MIGRATIONS / "versions" / f"{revision}_{name}.py"
    path.write_text(_MIGRATION.format(title=title, revision=revision, head=head, statements=statements))
    return path


def main() -> None:
    name = " ".join(sys.argv[1:])
    if not re.fullmatch(r"(?!contract_)[a-z][a-z0-9_]*", name):
        raise SystemExit(
            "Name the migration in lower case, without `contract_`: make migration NAME=new_stop"
        )
    definitions = read_definitions()
    with migrated_database() as url:
        arguments = connection_arguments(url, "holdfast-migrate")
        engine = create_engine("postgresql+psycopg://", connect_args=arguments, poolclass=NullPool)
        with engine.connect() as connection:
            changes = find_changes(connection, definitions)
    if not changes:
        raise SystemExit(f"The migrations already match {FOLDER}: edit a file there first")
    sys.stdout.write(f"{write_migration(name, changes)} defines {', '.join(changes)}\n")


if __name__ == "__main__":
    main()
