"""The registry of operator commands, keyed by the name that stored requests use."""

from collections.abc import Mapping
from functools import cache
from pkgutil import resolve_name
from typing import Final

from accounting.actions.command import BaseCommand
from accounting.actions.disclosure import Disclosure
from accounting.actions.policy import Approval, Policy
from holdfast.index import read_index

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
    """Import and return all commands."""
    return {name: resolve_name(target) for name, target in read_index()["commands"].items()}


def find_command(name: str) -> type[BaseCommand] | None:
    """Import and return the command of this name."""
    target = read_index()["commands"].get(name)
    return None if target is None else resolve_name(target)


def all_policies() -> Mapping[str, Policy]:
    """Return the approval policy of every command that changes state, by the command's original name."""
    changing = (command.policy for command in all_commands().values() if not issubclass(command, Disclosure))
    return {policy.name: policy for policy in (*_OTHER_POLICIES, *changing)}
