"""`holdfast quarantine`: inspect, replay and discard messages that could not be processed."""

import base64
from enum import StrEnum
from typing import Annotated
from uuid import UUID

import typer

from accounting.actions.policy import Resource
from accounting.actions.result import Result
from accounting.errors import CommandFailed
from holdfast.cli.command_line import example
from holdfast.cli.declarations import Group, subcommand
from holdfast.cli.options import JsonOption
from holdfast.cli.output import print_json, print_line, print_table
from holdfast.cli.running import print_result
from holdfast.environment import Environment
from holdfast.office.repair.quarantine import store
from holdfast.office.repair.quarantine.commands import RecordKind, as_table
from holdfast.office.repair.quarantine.store import RecordFilter
from infra.postgres.states import RecordState

QUARANTINE_GROUP = Group("quarantine", "Inspect, replay and discard messages that could not be processed.")

_DEFAULT_LIMIT = 100


class StateChoice(StrEnum):
    """The values of `--state`: the state of a recorded message, or all."""

    OPEN = RecordState.OPEN.value
    REPLAYED = RecordState.REPLAYED.value
    DISCARDED = RecordState.DISCARDED.value
    ALL = "all"


KindOption = Annotated[RecordKind | None, typer.Option("--kind", help="Only of this kind.")]


@subcommand("quarantine list")
@example("--kind dead_letter")
def list_records(
    *,
    state: Annotated[StateChoice, typer.Option("--state", help="Only in this state.")] = StateChoice.OPEN,
    reason: Annotated[str | None, typer.Option("--reason", help="Only with this reason.")] = None,
    kind: KindOption = None,
    limit: Annotated[int, typer.Option("--limit", min=1, help="Maximum number of rows.")] = _DEFAULT_LIMIT,
    json: JsonOption = False,
) -> None:
    """List quarantined, dead-lettered and undeliverable messages, newest first."""
    with Environment(Resource.DATABASE).reading() as connection:
        rows = store.find_records(
            connection,
            RecordFilter(reason=reason, kind=kind and kind.value),
            state=None if state is StateChoice.ALL else RecordState(state),
            limit=limit,
        )
    print_result(Result(rows, as_table(rows)), as_json=json)
    if not json and len(rows) == limit:
        print_line(f"showing the latest {limit}; raise --limit for more")


@subcommand("quarantine overflow")
def show_overflow(*, json: JsonOption = False) -> None:
    """Count the messages dropped because the quarantine was full, by sender and reason."""
    with Environment(Resource.DATABASE).reading() as connection:
        rows = store.find_overflow(connection)
    if json:
        print_json(rows)
        return
    print_table(
        ("sender", "reason", "messages#", "bytes#", "first seen (UTC)", "last seen (UTC)"),
        [
            (
                row["sender"] or "(stranger)",
                row["reason"],
                f"{row['messages']:,}",
                f"{row['bytes']:,}",
                f"{row['first_seen_at']:%Y-%m-%d %H:%M:%S}",
                f"{row['last_seen_at']:%Y-%m-%d %H:%M:%S}",
            )
            for row in rows
        ],
    )


@subcommand("quarantine show")
@example("01a214cf-6e49-7ce5-b037-620522cf80c7")
def show_record(
    record_id: Annotated[
        UUID, typer.Argument(metavar="ID", help="The record id, as `quarantine list` shows it.")
    ],
    *,
    json: JsonOption = False,
) -> None:
    """Show the original headers and body of a quarantined or dead-lettered message."""
    with Environment(Resource.DATABASE).reading() as connection:
        row = store.find_record(connection, record_id)
    if row is None:
        raise CommandFailed(f"there is no record {record_id}")
    shown = {name: value for name, value in row.items() if name != "body"} | _body(row["body"])
    if json:
        print_json(shown)
        return
    for name, value in shown.items():
        if isinstance(value, dict):
            print_line(f"{name}:")
            for inner, inner_value in value.items():
                print_line(f"    {inner}: {inner_value}")
        elif value is not None:
            print_line(f"{name}: {value}")


def _body(raw: bytes) -> dict[str, object]:
    """Return a message body and its size for JSON output: as text if it is UTF-8, else as base64."""
    try:
        return {"body": raw.decode(), "bytes": len(raw)}
    except UnicodeDecodeError:
        return {"body_base64": base64.b64encode(raw).decode(), "bytes": len(raw)}
