"""`holdfast contract`: machine-readable descriptions of the message contract."""

from pathlib import Path
from typing import Annotated

import typer

from accounting.errors import CommandFailed
from holdfast.cli.command_line import example
from holdfast.cli.contract_files import asyncapi, contract_files
from holdfast.cli.declarations import Group, subcommand
from holdfast.cli.options import JsonOption
from holdfast.cli.output import print_json, print_line, print_table
from schemas.asyncapi import signer
from schemas.inbound import INBOUND
from schemas.json_schemas import SEALED, event_schema, sealed_schema
from schemas.outgoing import OUTGOING

CONTRACT_GROUP = Group("contract", "Print the message contract: event types, JSON Schemas and AsyncAPI.")


def _known_type(value: str) -> str:
    if value not in INBOUND and value not in OUTGOING:
        raise typer.BadParameter("unknown event type; see `holdfast contract events`")
    return value


def _complete_type(incomplete: str) -> list[str]:
    return [type_ for type_ in (*INBOUND, *OUTGOING) if type_.startswith(incomplete)]


@subcommand("contract events")
def list_events(*, json: JsonOption = False) -> None:
    """List the event types, whether Holdfast receives or sends each, and who signs it."""
    rows = [
        {
            "type": type_,
            "direction": "to holdfast" if type_ in INBOUND else "from holdfast",
            "signed_by": signer(type_),
        }
        for type_ in (*INBOUND, *OUTGOING)
    ]
    if json:
        print_json(rows)
    else:
        print_table(("type", "direction", "signed by"), [tuple(row.values()) for row in rows])


@subcommand("contract schema")
@example("order.paid")
def show_schema(
    type_: Annotated[
        str,
        typer.Argument(
            metavar="TYPE",
            help="An event type, such as order.paid.",
            callback=_known_type,
            autocompletion=_complete_type,
        ),
    ],
    *,
    sealed: Annotated[
        bool,
        typer.Option("--sealed", help="Print the schema of the event's encrypted `sealed` field instead."),
    ] = False,
    json: JsonOption = False,  # noqa: ARG001 - it is JSON either way; scripts may say so
) -> None:
    """Print the JSON Schema of an event type."""
    if sealed and type_ not in SEALED:
        raise CommandFailed(f"{type_} has no sealed field; these types have one: {', '.join(SEALED)}")
    print_json(sealed_schema(type_) if sealed else event_schema(type_))


@subcommand("contract asyncapi")
def show_asyncapi(*, json: JsonOption = False) -> None:  # noqa: ARG001 - it is JSON either way
    """Print the AsyncAPI 3 document, with all channels and messages."""
    print_json(asyncapi())


@subcommand("contract write")
@example("contract")
def write_files(
    folder: Annotated[Path, typer.Argument(metavar="FOLDER", help="The output folder; created if missing.")],
) -> None:
    """Write the schemas, signed examples, AsyncAPI and OpenAPI documents and reference pages to a folder."""
    files = contract_files()
    try:
        for kind in ("schemas", "examples"):
            (folder / kind).mkdir(parents=True, exist_ok=True)
            for stale in (folder / kind).glob("*.json"):
                if f"{kind}/{stale.name}" not in files:
                    stale.unlink()
        for name, content in files.items():
            (folder / name).write_text(content)
    except OSError as error:
        raise CommandFailed(f"cannot write to {folder}: {error.strerror}") from error
    print_line(f"{len(files)} files written to {folder}")
