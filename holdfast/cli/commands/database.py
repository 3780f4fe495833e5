"""`holdfast migrate` and `database roles`: the schema, day length, first keys and role privileges."""

from typing import Annotated

import typer

from accounting.actions.policy import Resource
from accounting.errors import CommandFailed
from holdfast.cli.command_line import example
from holdfast.cli.declarations import Group, subcommand
from holdfast.cli.options import JsonOption
from holdfast.cli.output import print_error, print_json, print_line
from holdfast.environment import Environment
from holdfast.schema import check_schema_choice, grant_privileges, upgrade_database
from infra.postgres.revisions import head_revision
from infra.postgres.roles import (
    NewerSchema,
    find_new_writes,
    grant_statements,
    refuse_newer_schema,
    role_statements,
)
from infra.settings import PUBLIC_SCHEMA

DATABASE_GROUP = Group("database", "Manage database roles and their privileges.")

FinalizeOption = Annotated[
    bool,
    typer.Option(
        "--finalize",
        help=(
            "Finish an upgrade: drop what only older releases use, and enable this release's features."
            " Refused while a process of an older release is connected."
        ),
    ),
]


@subcommand("migrate")
@example("--finalize")
def migrate_database(
    *,
    contract: FinalizeOption = False,
    one_operator: Annotated[
        bool,
        typer.Option(
            "--one-operator",
            help=(
                "Work without dual control until a second operator is registered. Refused in production, and"
                " once a proposal has been approved."
            ),
        ),
    ] = False,
    ignore_connected: Annotated[
        bool,
        typer.Option(
            "--ignore-connected",
            help=(
                "With --finalize: go on although older processes seem to be connected, as with a pooler's"
                " idle sessions. An older process that does run can move the wrong money."
            ),
        ),
    ] = False,
    json: JsonOption = False,
) -> None:
    """Create or upgrade the database schema. Run it before every deployment; it is safe to repeat."""
    settings = Environment(Resource.DATABASE | Resource.VAULT).settings
    if (warning := check_schema_choice(settings)) is not None:
        _warn(warning)
    done = upgrade_database(
        settings, finalize=contract, one_operator=one_operator, ignore_connected=ignore_connected, warn=_warn
    )
    if done.is_newer:
        _warn(
            f"the schema and its privileges are unchanged: revision {done.revision} is newer than this"
            f" release's {head_revision()}, and still admits it"
        )
    if json:
        print_json(
            {
                "revision": done.revision,
                "protection_day_seconds": settings.protection_day_seconds,
                "contraction_waiting": done.waiting or (None if done.is_finalized else done.revision),
                "roles_granted": done.roles_problem is None and not done.is_newer,
            }
        )
        return
    print_line(
        f"the schema is at revision {done.revision}; a day has {settings.protection_day_seconds} seconds"
    )
    if done.roles_problem is not None:
        print_line(done.roles_problem)
    _print_pending_steps(done.waiting, contracted=done.is_finalized)


def _warn(message: str) -> None:
    print_error(f"warning: {message}")


def _print_pending_steps(waiting: str | None, *, contracted: bool) -> None:
    if waiting is not None:
        print_line(
            f"revision {waiting} is pending: it drops what older releases use. When none of their"
            " processes is left, run:"
        )
        print_line("holdfast migrate --finalize")
    elif not contracted:
        print_line(
            "new features stay disabled while older releases may be running. When none of their"
            " processes is left, run:"
        )
        print_line("holdfast migrate --finalize")


@subcommand("database roles")
@example("--sql")
def grant_database_roles(
    *,
    sql: Annotated[
        bool, typer.Option("--sql", help="Only print the SQL, for a database administrator to run.")
    ] = False,
) -> None:
    """Create a PostgreSQL role for each type of process, with its privileges. `migrate` also does this."""
    environment = Environment(Resource.DATABASE)
    if sql:
        with environment.reading() as connection:
            try:
                refuse_newer_schema(connection)
            except NewerSchema as error:
                raise CommandFailed(str(error)) from error
            new_writes = find_new_writes(connection)
        schema = environment.settings.database_schema
        if schema != PUBLIC_SCHEMA:
            print_line(f'SET search_path = "{schema}";')
        grants = grant_statements(schema, new_writes=new_writes)
        for statement in (*role_statements(schema), *grants):
            print_line(f"{statement.strip()};")
        return
    problem = grant_privileges(environment)
    if problem is not None:
        raise CommandFailed(problem)
    print_line("each group role has exactly the privileges listed in docs/reference/database-roles.md")
