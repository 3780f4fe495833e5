"""Earlier names of commands and options. They keep working, but `--help` does not show them."""

from copy import copy
from typing import Any, Final

import typer

from holdfast.command_names import COMMAND_ALIASES

# An option declares these after its current name.
OPTION_ALIASES: Final = frozenset(
    {
        "--bank-line",
        "--contract",
        "--give-up",
        "--house",
        "--line",
        "--made",
        "--not-made",
        "--nothing",
        "--takes-back",
    }
)


def add_aliases(app: typer.Typer, path: str = "") -> None:
    """Register a hidden copy of each renamed command and group under its released name; idempotent."""
    for group in app.registered_groups:
        if group.typer_instance is not None:
            add_aliases(group.typer_instance, f"{path}{group.name} ")
    registries: list[list[Any]] = [app.registered_commands, app.registered_groups]
    for registry in registries:
        by_name = {entry.name: entry for entry in registry}
        for name, entry in by_name.items():
            released = COMMAND_ALIASES.get(f"{path}{name}", "").removeprefix(path)
            if released and released not in by_name:
                alias = copy(entry)
                alias.name = released
                alias.hidden = True
                registry.append(alias)
