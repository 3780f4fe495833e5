"""The registries of operator commands and of the actions that they record, by their stored names."""

from collections.abc import Mapping
from functools import cache
from importlib import import_module
from pkgutil import resolve_name
from typing import Final

from accounting.actions.command import BaseCommand
from accounting.actions.disclosure import Disclosure
from accounting.actions.kinds import ActionKind, SubjectKind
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


@cache
def all_actions() -> Mapping[str, ActionKind]:
    """Return the kinds of action that each noun's `actions.py` declares."""
    values = [value for module in read_index()["actions"] for value in vars(import_module(module)).values()]
    return {value.name: value for value in values if isinstance(value, ActionKind)}


def find_action_names(subject: SubjectKind) -> list[str]:
    """Return the stored names of the actions on one kind of subject."""
    return [name for name, kind in all_actions().items() if kind.subject is subject]
