"""
Subcommands that are imported only when they are called.

Imports take most of a command's time, and a group such as `shop` reaches into every worker. A `target` has
the form `package.module:name`.
"""

from collections.abc import Callable, Collection, Mapping, Sequence
from copy import copy
from pkgutil import resolve_name

import typer
from typer.models import CommandInfo, TyperInfo

lazy from holdfast.cli.running import add_command


class _LazyCommand(CommandInfo):
    def __init__(self, word: str, register: Callable[[typer.Typer], object]) -> None:
        super().__init__(word)
        self.register = register


class _LazyGroup(TyperInfo):
    def __init__(self, word: str, target: str) -> None:
        super().__init__(name=word)
        self.target = target


def lazy_command(
    app: typer.Typer,
    word: str,
    target: str,
    *,
    runner: str | None = None,
    groups: Mapping[str, Collection[str]] | None = None,
    show_defaults: bool = True,
) -> None:
    """Register an operator command, as `add_command` does."""

    def register(loaded: typer.Typer) -> None:
        run = None if runner is None else resolve_name(runner)
        add_command(
            loaded, word, resolve_name(target), runner=run, groups=groups, show_defaults=show_defaults
        )

    app.registered_commands.append(_LazyCommand(word, register))


def lazy_function(app: typer.Typer, word: str, target: str) -> None:
    """Register a function, as `app.command` does."""
    app.registered_commands.append(
        _LazyCommand(word, lambda loaded: loaded.command(word)(resolve_name(target)))
    )


def lazy_group(app: typer.Typer, word: str, target: str) -> None:
    """Register a group, as `app.add_typer` does."""
    app.registered_groups.append(_LazyGroup(word, target))


def load_subcommands(app: typer.Typer, words: Sequence[str] = ()) -> typer.Typer:
    """
    Return a copy of an app with only the subcommand that a command line's `words` name, imported.

    Where they name none, it has all of them, for the help, a completion or a suggestion.
    """
    commands = [command for command in app.registered_commands if words and command.name == words[0]]
    groups = [group for group in app.registered_groups if words and group.name == words[0]]
    if not commands and not groups:
        commands = app.registered_commands
        groups = app.registered_groups
        words = ()

    loaded = copy(app)
    loaded.registered_commands = []
    for command in commands:
        if isinstance(command, _LazyCommand):
            command.register(loaded)
        else:
            loaded.registered_commands.append(command)
    loaded.registered_groups = [_load_group(group, words[1:]) for group in groups]
    return loaded


def _load_group(group: TyperInfo, words: Sequence[str]) -> TyperInfo:
    if isinstance(group, _LazyGroup):
        return TyperInfo(load_subcommands(resolve_name(group.target), words), name=group.name)
    loaded = copy(group)
    loaded.typer_instance = group.typer_instance and load_subcommands(group.typer_instance, words)
    return loaded
