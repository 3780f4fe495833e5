"""Parse a documented command line as `holdfast` would."""

import re
import shlex
from collections.abc import Iterator
from typing import Any

import typer.main

from holdfast.cli import app as cli
from schemas.currencies import CURRENCY_DIGITS

HOLDFAST: Any = typer.main.get_command(cli.build_app())
# What a page writes for a value of the reader's own, and one that the command takes.
_VALUES = {
    "…": "because",
    "...": "because",
    "T": "2026-11-23T08:00:00Z",
    "$RESTORED_TO": "2026-11-23T08:00:00Z",
    "$SHOP_API_URL": "http://127.0.0.1:8470",
    "$HOLDFAST_SELLERS_URL": "http://localhost:8490",
    "BASE64": "AAAA",
    "ID": "01a214cf-6e49-7ce5-b037-620522cf80c7",
    "KEY_ID": "01a214cf-6e49-7ce5-b037-620522cf80c7",
    "N": "3",
    "SELLER=AMOUNT": "s-1=1050",
    "TYPE": "order.paid",
}
# Typer's own, at every command; it would print and end.
_OF_TYPER = {"--help", "--version", "--install-completion", "--show-completion"}
# Where a shell's own business begins.
_SHELL = {"|", "||", "&&", ">", ">>", "<", ";", "&"}


def _words(line: str) -> list[str]:
    """Split as a shell does, up to a pipe, redirection or remark; brackets only say what is optional."""
    words = []
    for word in shlex.split(line.replace("\\|", "|").replace("[", " ").replace("]", " "), comments=True)[1:]:
        if word in _SHELL:
            break
        words.append(word)
    return words


def _variants(words: list[str]) -> Iterator[list[str]]:
    """Read `approve|reject` as one command each."""
    for position, word in enumerate(words):
        if "|" in word and re.fullmatch(r"[a-z|-]+", word):
            for choice in word.split("|"):
                yield from _variants([*words[:position], choice, *words[position + 1 :]])
            return
    yield words


def problem_of(line: str, *, whole: bool = True) -> str | None:
    """Return what is wrong with a command line, as `holdfast` would say it; what it lacks only if `whole`."""
    for words in _variants(_words(line)):
        command = HOLDFAST
        path = "holdfast"
        rest = [_VALUES.get(word, word) for word in words if word not in _OF_TYPER]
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


def _with_real_values(words: list[str]) -> list[str]:
    """Shops and banks are written in capitals on the pages, as no id of one may be."""
    return [
        word.lower() if re.fullmatch(r"[A-Z_]+", word) and word not in CURRENCY_DIGITS else word
        for word in words
    ]
