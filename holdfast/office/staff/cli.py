"""`holdfast operator`: register operators, each identified by a database login."""

from typing import Annotated

import typer

from accounting.actions.policy import Resource
from accounting.operators import store
from holdfast.cli.command_line import example
from holdfast.cli.declarations import Group, subcommand
from holdfast.cli.options import JsonOption
from holdfast.cli.output import print_json, print_table
from holdfast.environment import Environment

OPERATOR_GROUP = Group("operator", "Manage operators, their database logins and their roles.")


@subcommand("operator list")
@example("--all")
def list_operators(
    *,
    everything: Annotated[bool, typer.Option("--all", help="Include removed operators.")] = False,
    json: JsonOption = False,
) -> None:
    """List operators with their logins and roles."""
    with Environment(Resource.DATABASE).reading() as connection:
        rows = store.find_operators(connection, standing_only=not everything)
    if json:
        print_json(rows)
        return
    print_table(
        ("operator", "login", "roles", "since (UTC)", "added by", "removed (UTC)"),
        [
            (
                row.operator,
                row.login,
                " ".join(row.roles),
                row.added_at,
                row.added_by,
                row.removed_at or "",
            )
            for row in rows
        ],
    )
