"""The `holdfast` command. Exit codes: 0 for success, 1 for a failure or refusal, 2 for bad usage."""

import atexit
import gc
import logging
import os
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, nullcontext
from dataclasses import dataclass
from functools import cache
from typing import Annotated, Any, Final
lazy from importlib.metadata import version

import typer

from accounting.errors import BAD_USAGE, FAILED, CommandFailed, one_line
from holdfast.cli.command_line import HoldfastGroup
from holdfast.cli.lazy_imports import import_lazily
from holdfast.cli.output import READER_GONE, OutputLost, finish_output, print_error, print_line, silence_logs
from holdfast.cli.redaction import redact
from holdfast.cli.subcommands import add_subcommand
from holdfast.index import read_index
lazy from holdfast.doctor.running import is_any_check_running
lazy from holdfast.environment import hint_at_local_settings
lazy from infra.settings import SettingsError

# What a shell reports for a process that was interrupted: 128 + SIGINT.
_INTERRUPTED = 130
_VERSION: Final = "--version"
_HELP: Final = "--help"
_SECTION_OF: Final = {word: section for section, words in read_index()["sections"].items() for word in words}


def _show_version(wanted: bool) -> None:  # noqa: FBT001 - as typer calls it
    if wanted:
        print_line(f"holdfast {version('holdfast')}")
        raise typer.Exit


# Without a callback, typer would collapse an app that has only one command.
def _before_each(
    *,
    _version: Annotated[
        bool,
        typer.Option(_VERSION, is_eager=True, callback=_show_version, help="Show the version and exit."),
    ] = False,
) -> None:
    pass


class _RootGroup(HoldfastGroup):
    def list_commands(self, ctx: Any) -> list[str]:  # noqa: ANN401, ARG002 - typer's signature
        """List commands in the order of their sections; typer would put all groups last."""
        return [word for word in _SECTION_OF if word in self.commands]


@cache
def build_app(*words: str) -> typer.Typer:
    """Build the app with all top-level commands or only the named ones, and with all their subcommands."""
    app = _build_root()
    for word in words or _SECTION_OF:
        add_subcommand(app, word, section=_SECTION_OF[word])
    return app


def _build_root() -> typer.Typer:
    app = typer.Typer(
        name="holdfast",
        cls=_RootGroup,
        help="Operate and inspect Holdfast, an escrow engine.",
        no_args_is_help=True,
        pretty_exceptions_enable=False,
    )
    app.callback()(_before_each)
    return app


def main(arguments: Sequence[str] | None = None) -> int:
    """
    Run one command. Any error is one line on standard error, never a traceback.

    If the output pipe is closed, as with `| head`, it exits silently like other Unix tools.
    """
    if arguments is None:
        # The process ends with the command, and a final garbage collection would take a quarter of its time.
        atexit.register(gc.freeze)
        import_lazily(sys.argv[1] if sys.argv[1:] else "")
    # Libraries without handlers would write to standard error.
    logging.getLogger().addHandler(logging.NullHandler())
    exit_code = _run(arguments)
    try:
        finish_output()
    except OutputLost as lost:
        exit_code = _end_without_output(lost)
    if arguments is None and sys.argv[1:2] == ["doctor"]:
        _exit_if_checks_hang(exit_code)
    return exit_code


def _exit_if_checks_hang(exit_code: int) -> None:
    """Skip the normal shutdown, which frees libpq's and OpenSSL's state while a check may still use it."""
    if is_any_check_running():
        os._exit(exit_code)


@contextmanager
def _without_garbage_collection() -> Iterator[None]:
    """Keep the collector from scanning imported modules again and again: they live as long as the process."""
    gc.disable()
    try:
        yield
    finally:
        gc.freeze()
        gc.enable()


def _run(arguments: Sequence[str] | None) -> int:
    try:
        # Import the command's modules first, because they may import the logging library.
        with _without_garbage_collection() if arguments is None else nullcontext():
            _app_for(arguments)
        if "structlog" in sys.modules:
            silence_logs()
        outcome = run_command(None if arguments is None else list(arguments))
    except KeyboardInterrupt, typer.Abort:
        return _INTERRUPTED
    except OutputLost as lost:
        return _end_without_output(lost)
    except SystemExit as ended:
        # Typer exits this way if the pipe is closed while it prints help.
        if isinstance(ended.__context__, BrokenPipeError):
            return READER_GONE
        raise
    if outcome.message:
        print_error(outcome.message)
    return outcome.exit_code


@dataclass(frozen=True, slots=True)
class CommandExit:
    """A command's exit code and its error message."""

    exit_code: int
    message: str = ""


def run_command(arguments: list[str] | None) -> CommandExit:
    """Run one command; an error becomes a message and an exit code."""
    try:
        exit_code = _app_for(arguments)(args=arguments, prog_name="holdfast", standalone_mode=False)
    except typer.Abort, OutputLost:
        raise
    except Exception as error:  # noqa: BLE001 - see `main`
        message, exit_code = _explain(error)
        return CommandExit(exit_code, redact(message, sys.argv[1:] if arguments is None else arguments))
    return CommandExit(exit_code if isinstance(exit_code, int) else 0)


def _app_for(arguments: Sequence[str] | None) -> typer.Typer:
    """Build only the command that is called: imports take most of the start-up time."""
    words = tuple(sys.argv[1:] if arguments is None else arguments)
    first = words[0] if words else ""
    app = _build_root()
    if first in _SECTION_OF:
        add_subcommand(app, first, typed=words[1:], section=_SECTION_OF[first])
    elif words == (_HELP,):
        summaries = read_index()["groups"] | read_index()["summaries"]
        for word, section in _SECTION_OF.items():
            app.command(word, help=summaries[word], rich_help_panel=section)(lambda: None)
    elif first != _VERSION:
        return build_app()
    return app


def _end_without_output(lost: OutputLost) -> int:
    if lost.reader_gone:
        return READER_GONE
    print_error(f"cannot write the output ({lost}); it is lost")
    return FAILED


def _explain(error: Exception) -> tuple[str, int]:
    if isinstance(error, typer.TyperException):
        # Without a message, a group that was called without a command has shown its help.
        message = " ".join(error.format_message().split())
        context = getattr(error, "ctx", None)
        if not message or context is None:
            return message, error.exit_code
        command = context.command_path.removeprefix("holdfast").strip()
        prefix = f"{command}: " if command else ""
        return f"{prefix}{message} (see `{context.command_path} --help`)", error.exit_code
    if isinstance(error, SettingsError):
        return f"settings: {error}{hint_at_local_settings(error)}", BAD_USAGE
    if isinstance(error, CommandFailed):
        return str(error), error.exit_code
    return f"unexpected error: {type(error).__name__}: {one_line(error)}", FAILED


if __name__ == "__main__":
    sys.exit(main())
