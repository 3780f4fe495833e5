"""Generates docs/reference/database-roles.md from the privilege tables."""

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator
from typing import Final

from infra.postgres.connector_rights import ABOUT_CONNECTOR
from infra.postgres.least_rights import KINDS
from infra.postgres.roles import GRANTS, rights_of, role_name
from infra.settings import PUBLIC_SCHEMA

_RIGHTS: Final = {"r": "read", "i": "insert", "u": "update", "d": "delete"}


def _role(process: str) -> str:
    return role_name(process, PUBLIC_SCHEMA)


def _quoted(names: Iterable[str]) -> str:
    return ", ".join(f"`{name}`" for name in names)


def _name_roles(processes: Collection[str]) -> str:
    """List the roles without their common prefix, or the others if those are fewer."""
    names = {process: _role(process).removeprefix("holdfast_") for process in GRANTS}
    included = [name for process, name in names.items() if process in processes]
    excluded = [name for process, name in names.items() if process not in processes]
    if not excluded:
        return "all"
    if len(excluded) < len(included):
        return f"all but {', '.join(excluded)}"
    return ", ".join(included)


def _find_grantees() -> dict[tuple[str, str, tuple[str, ...]], list[str]]:
    """Return the processes by table, right and columns. A right to the whole table has no columns."""
    grantees = defaultdict(list)
    for process in GRANTS:
        for table, letters in rights_of(process).items():
            for letter, columns in letters.items():
                grantees[table, letter, tuple(columns or ())].append(process)
    return dict(sorted(grantees.items()))


def _table_rights() -> Iterator[str]:
    grantees = _find_grantees()
    tables_by_cells = defaultdict(list)
    for table in sorted({table for table, _, columns in grantees if not columns}):
        cells = " | ".join(_name_roles(grantees.get((table, letter, ()), ())) for letter in _RIGHTS)
        tables_by_cells[cells].append(table)
    yield f"| tables | {' | '.join(_RIGHTS.values())} |"
    yield f"| --- |{' --- |' * len(_RIGHTS)}"
    for cells, tables in tables_by_cells.items():
        yield f"| {_quoted(tables)} | {cells} |"


def _column_rights() -> Iterator[str]:
    for (table, letter, columns), processes in _find_grantees().items():
        if columns:
            yield f"- `{table}`, {_RIGHTS[letter]} by {_name_roles(processes)}: {_quoted(columns)}"


def _insertable_kinds() -> Iterator[str]:
    for table, (_, kinds) in KINDS.items():
        for process, of_process in kinds.items():
            yield f"- `{table}` by {_name_roles([process])}: {_quoted(of_process)}"


def roles_page() -> str:
    """Return docs/reference/database-roles.md, in which tables with the same rights share a row."""
    lines = [
        "<!-- Made by `make contract` from infra/postgres/roles.py and least_rights.py. Change those. -->",
        "",
        "# Rights in the database",
        "",
        (
            "`holdfast migrate` grants these rights to the group roles, and each"
            " [login](../operate/deploying.md) belongs to one. The lists omit the roles' prefix."
        ),
        "",
        f"The roles are {_quoted(map(_role, GRANTS))}.",
        "",
        (
            "Operators write only through functions that check their login. Nobody, not even the owner, can"
            " update or delete `postings`, `chain_links` and `chain_heads`, or change the terms of a hold."
        ),
        "",
        "## Whole tables",
        "",
        "The right to update also allows locking rows.",
        "",
        *_table_rights(),
        "",
        "## Single columns",
        "",
        *_column_rights(),
        "",
        "## Kinds of rows",
        "",
        "A worker may insert only these kinds.",
        "",
        *_insertable_kinds(),
        "",
        "## The connector's schema",
        "",
        ABOUT_CONNECTOR,
    ]
    return "\n".join(lines) + "\n"
