"""Generates docs/reference/database-roles.md from the privilege tables."""

from infra.postgres.connector_rights import ABOUT_CONNECTOR
from infra.postgres.least_rights import KINDS
from infra.postgres.roles import GRANTS, rights_of, role_name
from infra.settings import PUBLIC_SCHEMA


def _role(process: str) -> str:
    return role_name(process, PUBLIC_SCHEMA)


def roles_page() -> str:
    """Return docs/reference/database-roles.md: one row for each table, one column for each role."""
    rights = {process: rights_of(process) for process in GRANTS}
    lines = [
        "<!-- Made by `make contract` from infra/postgres/roles.py and least_rights.py. Change those. -->",
        "",
        "# Rights in the database",
        "",
        (
            "What the group role of each kind of process may do: read (r), insert (i), update or lock (u),"
            " delete (d). `holdfast migrate` grants it; [how to use"
            " it](../operate/logins.md#database-roles). Nobody has u or d on `postings`, `chain_links`"
            " and `chain_heads`, the owner included, and nobody changes the terms of a hold."
        ),
        "",
        "`holdfast_operator` writes only through functions that check the caller's login.",
        "",
        f"| table | {' | '.join(f'`{_role(process)}`' for process in GRANTS)} |",
        f"| --- |{' --- |' * len(GRANTS)}",
    ]
    for table in sorted({table for tables in rights.values() for table in tables}):
        cells = (
            "".join(letter for letter, columns in of_role.get(table, {}).items() if columns is None) or "-"
            for of_role in rights.values()
        )
        lines.append(f"| `{table}` | {' | '.join(cells)} |")
    lines += [
        "",
        ABOUT_CONNECTOR,
        "",
        "These rights apply to some columns only:",
        "",
        *(
            f"- `{_role(process)}`: `{table}` {letter} ({', '.join(f'`{column}`' for column in columns)})"
            for process, tables in rights.items()
            for table, letters in tables.items()
            for letter, columns in letters.items()
            if columns is not None
        ),
        "",
        "A worker may insert only these kinds:",
        "",
        *(
            f"- `{_role(process)}`: `{table}` ({', '.join(f'`{kind}`' for kind in of_process)})"
            for table, (_, kinds) in KINDS.items()
            for process, of_process in kinds.items()
        ),
    ]
    return "\n".join(lines) + "\n"
