"""
What a module declares to appear on the command line; `make contract` then lists it in `holdfast/index.json`.

An operator command needs none of these: its policy names its subcommand.
"""

from collections.abc import Callable, Collection, Mapping
from dataclasses import KW_ONLY, dataclass, field
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    # A dataclass evaluates its annotations, which would load even a lazy import for every command.
    from accounting.actions.command import BaseCommand


@dataclass(frozen=True)
class Group:
    """A word with subcommands, such as `shop key`."""

    words: str
    help: str


@dataclass(frozen=True)
class CustomCommand:
    """An operator command that the command line runs or shows in a way of its own."""

    kind: type[BaseCommand]
    _: KW_ONLY
    runner: Callable[..., int] | None = None
    """Called instead of `holdfast.cli.running.run`, with the same arguments."""
    headings: Mapping[str, Collection[str]] = field(default_factory=dict)
    """The fields under each heading of its help."""
    show_defaults: bool = True


def subcommand[Function: Callable[..., object]](words: str) -> Callable[[Function], Function]:
    """Make a function the subcommand `holdfast WORDS`, in place of any operator command of that name."""

    def attach(function: Function) -> Function:
        vars(function)["words"] = words
        return function

    return attach
