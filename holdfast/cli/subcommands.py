"""Builds the tree of subcommands from the index. Imports take most of a command's time, so it loads few."""

from collections.abc import Sequence
from pkgutil import resolve_name

import typer

from holdfast.cli.command_line import HoldfastCommand, HoldfastGroup
from holdfast.cli.declarations import CustomCommand
from holdfast.index import read_index
lazy from holdfast.cli.running import add_command


def add_subcommand(
    app: typer.Typer, words: str, *, typed: Sequence[str] = (), section: str | None = None
) -> None:
    """
    Import and add the subcommand or group `words`.

    Of a group it adds only the subcommand that the words `typed` after it name. Where they name none, it adds
    all, for the help, a completion or a suggestion.
    """
    index = read_index()
    word = words.rpartition(" ")[2]
    if words in index["groups"]:
        group = typer.Typer(help=index["groups"][words], no_args_is_help=True)
        children = [name for name in (*index["subcommands"], *index["groups"]) if _is_child(name, of=words)]
        if typed and f"{words} {typed[0]}" in children:
            add_subcommand(group, f"{words} {typed[0]}", typed=typed[1:])
        else:
            for child in children:
                add_subcommand(group, child)
        app.add_typer(group, name=word, cls=HoldfastGroup, rich_help_panel=section)
        return

    declared = resolve_name(index["subcommands"][words])
    if isinstance(declared, type):
        add_command(app, word, CustomCommand(declared))
    elif isinstance(declared, CustomCommand):
        add_command(app, word, declared)
    else:
        app.command(word, cls=HoldfastCommand, rich_help_panel=section)(declared)


def _is_child(words: str, *, of: str) -> bool:
    return words.rpartition(" ")[0] == of
