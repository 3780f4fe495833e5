"""
Compares what an approved command has done with the dry run that its proposal showed.

A proposal says "repay 30.00 of a debt, and leave 20.00 in suspense". If the debt has grown to 50.00 by the
approval, the same command would repay 50.00, so the approval fails. Doing less is fine: an action that is no
longer needed may be missing. A detail that the proposal lacks is not compared, as earlier releases recorded
fewer.
"""

import json
from collections import defaultdict, deque
from collections.abc import Collection, Iterator, Mapping
from typing import Any

from accounting.actions.context import Effect
from holdfast.approvals.action_kinds import all_actions
from holdfast.approvals.describe import describe_effect, find_changed_settings, format_details


def find_changes(shown: Effect, executed: Effect, *, ignored: Collection[str] = ()) -> Iterator[str]:
    """Describe each executed action that was not shown, and each detail that differs and is not `ignored`."""
    shown_details: dict[tuple[str, str], deque[Mapping[str, Any]]] = defaultdict(deque)
    for action in shown:
        shown_details[action["action"], action["subject"]].append(action["details"])
    # As a proposal stores them, with ids and times as text.
    for action in json.loads(json.dumps(executed, default=str)):
        candidates = shown_details[action["action"], action["subject"]]
        if not candidates:
            yield f"it would now also do this: {describe_effect([action])[0]}"
            continue
        kind = all_actions().get(action["action"])
        skipped = {*ignored, *(kind.random_ids if kind else ())}
        old = {name: value for name, value in candidates.popleft().items() if name not in skipped}
        new = {name: value for name, value in action["details"].items() if name in old}
        differences = _compare(
            format_details(action | {"details": old}), format_details(action | {"details": new})
        )
        for difference in differences:
            yield f"{action['action']} {action['subject']}: {difference}"


def find_new_warnings(shown: str | None, warning: str | None) -> Iterator[str]:
    """
    Describe each warning that the proposal's message lacks. A command joins several with semicolons.

    An approval that came too early has replaced that message with its cause, so nothing can be compared.
    """
    if shown and not shown.startswith("warning: "):
        return
    for part in (warning or "").split("; "):
        if part not in (shown or ""):
            yield f"new warning: {part}"


def _compare(old: Mapping[str, Any], new: Mapping[str, Any], prefix: str = "") -> Iterator[str]:
    old_settings = find_changed_settings(old)
    new_settings = find_changed_settings(new)
    if old_settings is not None and new_settings is not None:
        # Only the settings that the command changes: another operator may change the others.
        for name, change in new_settings.items():
            if change != old_settings.get(name):
                yield f"{name} was {old_settings.get(name, 'unchanged')}, and is now {change}"
        old = {name: value for name, value in old.items() if name not in {"before", "after"}}
    for name, old_value in old.items():
        new_value = new.get(name)
        if isinstance(old_value, Mapping) and isinstance(new_value, Mapping):
            yield from _compare(old_value, new_value, f"{prefix}{name}.")
        elif old_value != new_value:
            yield f"{prefix}{name} was {_as_text(old_value)}, and is now {_as_text(new_value)}"


def _as_text(value: object) -> str:
    return "not set" if value is None else str(value)
