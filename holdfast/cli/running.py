"""Operator commands on the command line: their fields become options, and their outcome is printed."""

import inspect
import sys
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from enum import Enum
from types import NoneType, UnionType
from typing import Annotated, Any, Union, get_args, get_origin
from uuid import UUID

import typer
from pydantic import BeforeValidator, TypeAdapter, ValidationError
from pydantic.fields import FieldInfo

from accounting.actions.command import BaseCommand, describe_invalid
from accounting.actions.fields import Argument, InputFile, Option, RawFile
from accounting.actions.policy import Approval, Resource
from accounting.actions.result import Result
from accounting.errors import CommandFailed
from holdfast.approvals.api import Operator, require_distinct
from holdfast.approvals.describe import describe_approval, describe_pending
from holdfast.cli.command_line import HoldfastCommand, example
from holdfast.cli.confirming import confirm_bare_amounts, confirm_warnings
from holdfast.cli.declarations import CustomCommand
from holdfast.cli.options import (
    STANDARD_INPUT,
    JsonOption,
    SecondOperatorOption,
    optional_name,
    read_raw_file,
    read_text_file,
)
from holdfast.cli.output import Printed, print_error, print_json, print_line
from holdfast.environment import Environment, is_set
from holdfast.rendering import render
from infra.documents import printable
from infra.postgres.states import ProposalState
from infra.settings import SettingsError

OperatorOption = Annotated[
    str | None,
    typer.Option(
        "--operator",
        "--by",
        help="Your name; refused unless it is that of your database login. The owner's commands only log it.",
        show_default=False,
        callback=optional_name,
    ),
]


def add_command(app: typer.Typer, word: str, declared: CustomCommand) -> None:
    """Register an operator command as subcommand `word`, with an option or argument for each field."""
    kind = declared.kind
    runner = declared.runner

    @example(kind.example)
    def invoke(*, operator: str | None, json: bool, second_operator: str | None = None, **given: Any) -> int:  # noqa: ANN401
        values = {name: value for name, value in given.items() if value is not None}
        for name, value in values.items():
            plain, _ = _unwrap(kind.model_fields[name].annotation)
            if plain is InputFile:
                values[name] = InputFile(value, read_text_file(value, f"--{name.replace('_', '-')}"))
            elif plain is RawFile:
                values[name] = read_raw_file(value, kind.file_limit)
        command = kind(**values)
        if runner is not None:
            return runner(command, operator=operator, json=json)
        return run(command, operator=operator, second_operator=second_operator, json=json)

    fields = sorted(kind.model_fields.items(), key=lambda item: item[0] == "why")
    headings = {name: heading for heading, names in declared.headings.items() for name in names}
    parameters = [
        _parameter(name, field, heading=headings.get(name), show_default=declared.show_defaults)
        for name, field in fields
        # A field without any declaration is the runner's to fill in.
        if field.metadata or runner is None
    ]
    parameters.append(_keyword("operator", OperatorOption, None))
    if kind.policy.approval is Approval.OWNER and kind.policy.what:
        parameters.append(_keyword("second_operator", SecondOperatorOption, None))
    parameters.append(_keyword("json", JsonOption, False))
    invoke.__signature__ = inspect.Signature(parameters)  # type: ignore[attr-defined]
    invoke.__annotations__ = {parameter.name: parameter.annotation for parameter in parameters}
    help_text = f"{inspect.cleandoc(kind.__doc__ or '')}\n\nOperators needed: {kind.policy.words}."
    app.command(word, cls=HoldfastCommand, help=help_text)(invoke)


def run(
    command: BaseCommand, *, operator: str | None, second_operator: str | None = None, json: bool = False
) -> int:
    """Submit a command, print its outcome, and return the exit code."""
    require_distinct(operator, second_operator)
    with submitting(command) as me:
        confirm_bare_amounts(me, command)
        if not json:
            confirm_warnings(me, command)
        outcome = me.submit(command, name=operator, approver=second_operator, as_json=json)
        if isinstance(outcome, Result):
            return print_result(outcome, as_json=json)
        return print_outcome(me, outcome, as_json=json)


@contextmanager
def connected(*, opens_old_database: bool = False) -> Iterator[Operator]:
    """Connect with the login of HOLDFAST_DATABASE_URL."""
    environment = Environment(Resource.DATABASE, opens_old_database=opens_old_database)
    with environment.engine() as engine:
        yield Operator(engine, environment.settings)


@contextmanager
def submitting(command: BaseCommand) -> Iterator[Operator]:
    """Connect as an operator with only the settings needed to submit this command.

    A command that is queued for the `approvals` process needs no broker or encryption key here.
    """
    with ExitStack() as stack:
        try:
            me = stack.enter_context(connected(opens_old_database=command.policy.opens_old_database))
            # The settings get the key only for a command with files.
            me.has_encryption_key = bool(command.files) and is_set("encryption_key")
            resources = me.resources(command)
        except CommandFailed, SettingsError:
            # Report all missing settings at once, and before an outage.
            Environment(command.policy.uses)
            raise
        me.settings = Environment(resources).settings
        yield me


def print_result(result: Result, *, as_json: bool) -> int:
    """Print a result, and return its exit code."""
    Printed().write(render(result, as_json=as_json, fit=sys.stdout))
    if result.message:
        print_error(result.message)
    return result.exit_code


def print_outcome(me: Operator, number: int, *, as_json: bool) -> int:
    """Wait until a request is executed or proposed; print its outcome, and return its exit code."""
    found = me.wait(number)
    is_open = found.state == ProposalState.PROPOSED
    shown = me.preview(found.proposal_id).proposal if is_open and not as_json else None
    summary = {"proposal": found.proposal_id, "state": found.state, "expires_at": found.expires_at}
    if found.printed is not None:
        Printed().write(found.printed)
        if shown is not None:
            print_line(describe_approval(shown))
    elif as_json:
        print_json(summary)
    else:
        lines = (
            [f"proposal {found.proposal_id} is {found.state}"] if shown is None else describe_pending(shown)
        )
        if sys.stdout is not None and sys.stdout.isatty():
            for line in lines:
                print_line(line)
        else:
            # Scripts read a proposal as JSON, whether or not they pass --json.
            print_json({**summary, "message": "\n".join(map(printable, lines))})
    if found.complained:
        print_error(found.complained)
    return found.exit_code or 0


def _keyword(name: str, annotation: object, default: object) -> inspect.Parameter:
    return inspect.Parameter(name, inspect.Parameter.KEYWORD_ONLY, default=default, annotation=annotation)


def _parameter(name: str, field: FieldInfo, *, heading: str | None, show_default: bool) -> inspect.Parameter:
    """Describe a field to typer, which splits the command line; the field's type validates each value."""
    spelling = next(marker for marker in reversed(field.metadata) if isinstance(marker, Option | Argument))
    plain, metadata = _unwrap(field.rebuild_annotation())
    shared: dict[str, Any] = {
        "help": spelling.help,
        "metavar": spelling.metavar,
        "callback": _validator(field, spelling, is_file=plain in {InputFile, RawFile}),
        "min": next((constraint.ge for constraint in metadata if hasattr(constraint, "ge")), None),
        "max": next((constraint.le for constraint in metadata if hasattr(constraint, "le")), None),
    }
    if isinstance(spelling, Argument):
        declared = typer.Argument(**shared)
    else:
        names = spelling.names or [f"--{name.replace('_', '-')}"]
        declared = typer.Option(
            *names, show_default=show_default and spelling.show_default, rich_help_panel=heading, **shared
        )
    if get_origin(plain) in {list, tuple, Mapping}:
        item = str if get_origin(plain) is Mapping else _typer_type(*_unwrap(get_args(plain)[0]))
        seen_as: Any = list[item]  # type: ignore[valid-type]
        default = None
    else:
        seen_as = _typer_type(plain, metadata)
        default = field.default
    if field.is_required():
        return _keyword(name, Annotated[seen_as, declared], inspect.Parameter.empty)
    return _keyword(name, Annotated[seen_as | None, declared], default)


def _unwrap(annotation: Any) -> tuple[Any, list[Any]]:  # noqa: ANN401 - any type
    """Return a type without `Annotated` and `| None`, and the metadata that it had."""
    parts = [part for part in get_args(annotation) if part is not NoneType]
    if get_origin(annotation) is Annotated or (
        get_origin(annotation) in {Union, UnionType} and not parts[1:]
    ):
        plain, metadata = _unwrap(parts[0])
        for part in parts[1:]:
            metadata.extend(getattr(part, "metadata", [part]))
        return plain, metadata
    return annotation, []


def _typer_type(plain: Any, metadata: list[Any]) -> Any:  # noqa: ANN401 - any type
    """Return the type that typer parses itself, so that its help shows choices and ranges; else `str`."""
    is_known = plain in {bool, int, UUID} or (isinstance(plain, type) and issubclass(plain, Enum))
    return plain if is_known and not any(isinstance(marker, BeforeValidator) for marker in metadata) else str


def _validator(field: FieldInfo, spelling: Option | Argument, *, is_file: bool) -> Callable[[Any], Any]:
    def validate(value: Any) -> Any:  # noqa: ANN401 - any field
        if value is None or value in ([], ()):
            return None
        if is_file:
            # Read only once the whole command line is valid.
            return value
        if isinstance(spelling, Option) and spelling.reads_stdin and value == STANDARD_INPUT:
            value = read_text_file(value).strip()
        try:
            TypeAdapter(field.rebuild_annotation()).validate_python(value)
        except ValidationError as error:
            first = error.errors()[0]
            raise typer.BadParameter(describe_invalid(first)) from first.get("ctx", {}).get("error")
        return value

    return validate
