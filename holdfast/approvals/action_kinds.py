"""The registry of the kinds of operator action, by their stored names. It imports no command."""

from collections.abc import Mapping
from functools import cache
from importlib import import_module

from accounting.actions.kinds import ActionKind, SubjectKind
from holdfast.index import read_index


@cache
def all_actions() -> Mapping[str, ActionKind]:
    """Return the kinds of action that each noun's `actions.py` declares."""
    values = [value for module in read_index()["actions"] for value in vars(import_module(module)).values()]
    return {value.name: value for value in values if isinstance(value, ActionKind)}


def find_action_names(subject: SubjectKind) -> list[str]:
    """Return the stored names of the actions on one kind of subject."""
    return [name for name, kind in all_actions().items() if kind.subject is subject]
