"""The registry of operator commands, keyed by the name that stored requests use."""

from collections.abc import Mapping
from functools import cache
from importlib import import_module
from pathlib import Path
from typing import Final

from accounting.actions.command import BaseCommand
from accounting.actions.disclosure import Disclosure
from accounting.actions.policy import Approval, Policy

# Other commands that change state: set-up by the servers' administrators, and decisions on proposals.
_OTHER_POLICIES: Final = (
    Policy("migrate", Approval.OWNER),
    Policy("database roles", Approval.OWNER),
    Policy("topology apply", Approval.BROKER),
    Policy("topology prune", Approval.BROKER),
    Policy("proposal approve", Approval.SECOND),
    Policy("proposal reject", Approval.STOP),
)


@cache
def all_commands() -> Mapping[str, type[BaseCommand]]:
    """Import each subject's `commands.py` and `*_commands.py`, and return the commands that they define."""
    root = Path(__file__).parents[2]
    for path in sorted((root / "holdfast/office").rglob("*commands.py")):
        import_module(".".join(path.relative_to(root).with_suffix("").parts))
    return BaseCommand.defined


def find_command(name: str) -> type[BaseCommand] | None:
    """Return the command of this name. The others are imported only if the caller has not imported it."""
    return BaseCommand.defined.get(name) or all_commands().get(name)


def all_policies() -> Mapping[str, Policy]:
    """Return the approval policy of every command that changes state, by the command's original name."""
    changing = (command.policy for command in all_commands().values() if not issubclass(command, Disclosure))
    return {policy.name: policy for policy in (*_OTHER_POLICIES, *changing)}
