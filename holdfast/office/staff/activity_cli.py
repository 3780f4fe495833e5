"""`holdfast actions`: who changed what, when and why."""

from datetime import datetime
from typing import Annotated

import typer

from accounting.actions.policy import Resource
from accounting.actions.store import find_actions
from holdfast.cli.command_line import example
from holdfast.cli.declarations import Group, subcommand
from holdfast.cli.options import (
    JsonOption,
    LimitOption,
    parse_instant,
)
from holdfast.cli.output import print_json, print_line, print_table
from holdfast.environment import Environment

ACTIONS_GROUP = Group("actions", "Review the log of operator actions: who changed what, when and why.")


@subcommand("actions list")
@example("--since 2026-12-01T00:00:00Z")
def list_actions(
    *,
    by: Annotated[str | None, typer.Option("--operator", help="Only this operator's actions.")] = None,
    action: Annotated[
        str | None, typer.Option("--action", help="Only this kind of action, such as claim_added.")
    ] = None,
    subject: Annotated[
        str | None, typer.Option("--subject", help="Only actions on this subject, such as acme or acme/s-1.")
    ] = None,
    since: Annotated[
        datetime | None,
        typer.Option(
            "--since", help="From this time on (RFC 3339 or a date).", parser=parse_instant, metavar="TIME"
        ),
    ] = None,
    limit: LimitOption = 100,
    json: JsonOption = False,
) -> None:
    """List operator actions, newest first."""
    with Environment(Resource.DATABASE).reading() as connection:
        rows = find_actions(connection, operator=by, action=action, subject=subject, since=since, limit=limit)
    if json:
        print_json(rows)
        return
    print_table(
        ("at (UTC)", "operator", "login", "approver", "proposal#", "action", "subject", "why"),
        [
            (
                row.acted_at,
                row.operator,
                row.database_login or "",
                row.details.get("second_operator") or "",
                row.proposal_id or "",
                row.action,
                row.subject,
                row.reason,
            )
            for row in rows
        ],
    )
    if len(rows) == limit:
        print_line(f"showing the latest {limit}; raise --limit for more")
