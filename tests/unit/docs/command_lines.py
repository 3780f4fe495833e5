"""Parse a documented command line as `holdfast` would."""

import re
import shlex
from collections.abc import Iterator
from typing import Any

import typer.main

from holdfast.cli import app as cli
from schemas.currencies import CURRENCY_DIGITS

HOLDFAST: Any = typer.main.get_command(cli.build_app())
# The pages' placeholders, each with a value that the command accepts.
_VALUES = {
    "…": "because",
    "...": "because",
    "T": "2026-11-23T08:00:00Z",
    "$RESTORED_TO": "2026-11-23T08:00:00Z",
    "SINCE": "2026-11-23T08:00:00Z",
    "$SHOP_API_URL": "http://127.0.0.1:8470",
    "$HOLDFAST_SELLERS_URL": "http://localhost:8490",
    "BASE64": "AAAA",
    "ID": "01a214cf-6e49-7ce5-b037-620522cf80c7",
    "KEY_ID": "01a214cf-6e49-7ce5-b037-620522cf80c7",
    "N": "3",
    "SELLER=AMOUNT": "s-1=1050",
    "TYPE": "order.paid",
}
# Typer adds these to every command; each would print something and exit.
_TYPER_OPTIONS = {"--help", "--version", "--install-completion", "--show-completion"}
# Shell operators, which end a command's arguments.
_SHELL = {"|", "||", "&&", ">", ">>", "<", ";", "&"}


def _split_arguments(line: str) -> list[str]:
    """Split as a shell does, up to a pipe, redirection or comment. Brackets only mark optional parts."""
    arguments = []
    for argument in shlex.split(line.replace("\\|", "|").replace("[", " ").replace("]", " "), comments=True)[
        1:
    ]:
        if argument in _SHELL:
            break
        arguments.append(argument)
    return arguments


def _variants(arguments: list[str]) -> Iterator[list[str]]:
    """Read `approve|reject` as one command each."""
    for position, argument in enumerate(arguments):
        if "|" in argument and re.fullmatch(r"[a-z|-]+", argument):
            for choice in argument.split("|"):
                yield from _variants([*arguments[:position], choice, *arguments[position + 1 :]])
            return
    yield arguments


def problem_of(line: str, *, whole: bool = True) -> str | None:
    """Return the error that `holdfast` gives for a command line; missing arguments count only if `whole`."""
    for arguments in _variants(_split_arguments(line)):
        command = HOLDFAST
        path = "holdfast"
        rest = [_VALUES.get(argument, argument) for argument in arguments if argument not in _TYPER_OPTIONS]
        while hasattr(command, "commands") and rest and not rest[0].startswith("-"):
            name = rest.pop(0)
            if name not in command.commands:
                return f"{path} has no command {name}"
            command = command.commands[name]
            path = f"{path} {name}"
        if not rest:
            continue  # a mention by name
        try:
            command.make_context(path, _with_real_values(rest))
        except typer.TyperException as error:
            if not whole and type(error).__name__ == "MissingParameter":
                continue
            return f"{path}: {error.format_message()}"
    return None


def _with_real_values(arguments: list[str]) -> list[str]:
    """Replace the pages' upper-case placeholders for shops and banks, which are not valid ids."""
    return [
        argument.lower()
        if re.fullmatch(r"[A-Z_]+", argument) and argument not in CURRENCY_DIGITS
        else argument
        for argument in arguments
    ]
