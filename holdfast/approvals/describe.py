"""Proposals as text, for the operator who proposes and the one who approves."""

import json
from collections.abc import Iterable, Iterator, Mapping
from typing import Any

from holdfast.approvals.action_kinds import all_actions
from holdfast.approvals.store import ShownProposal
from holdfast.command_names import current_name


def describe_request(proposal: ShownProposal) -> str:
    """Return the proposed command under its documented name, with its options as they were typed."""
    return f"{current_name(proposal['command'])} {_as_pairs(proposal['content'])}".removesuffix(" ")


def describe_approval(proposal: ShownProposal) -> str:
    """Return who can approve an open proposal, until when, and with which command."""
    roles = proposal["takes_role"] or ()
    return (
        f"before {proposal['expires_at']:%Y-%m-%d %H:%M} UTC, another operator with the role"
        f" {' or '.join(roles)} runs: holdfast proposal approve {proposal['proposal']}"
    )


def describe_pending(proposal: ShownProposal) -> Iterator[str]:
    """Yield the lines that a command prints if it was only proposed."""
    yield f"proposal {proposal['proposal']} needs approval; nothing is changed yet. If approved:"
    # A command that spans several transactions has no dry run, and so no known effect.
    for line in describe_effect(proposal["effect"]) or [describe_request(proposal)]:
        yield f"  {line}"
    yield describe_approval(proposal)


def describe_effect(effect: Iterable[Mapping[str, Any]] | None) -> list[str]:
    """Describe what a proposal would change, one line for each action, with formatted amounts."""
    lines = []
    for action in effect or ():
        heading = f"{action['action']} {_as_text(action['subject'])}"
        changes = _as_changes(format_details(action))
        lines.append(f"{heading}: {changes}" if changes else heading)
    return lines


def format_details(action: Mapping[str, Any]) -> dict[str, Any]:
    """Return an action's details as people read them; as stored, if only a later release knows its kind."""
    kind = all_actions().get(action["action"])
    details = kind.format(action["subject"], action["details"]) if kind else dict(action["details"])
    # A dry run has only a placeholder for the approver.
    details.pop("second_operator", None)
    return details


def find_changed_settings(details: Mapping[str, Any]) -> dict[str, str] | None:
    """Return the settings that an action changes, as `10% -> 12%`; None if it records no settings."""
    old = details.get("before")
    new = details.get("after")
    if not (isinstance(old, Mapping) and isinstance(new, Mapping)):
        return None
    changed = {}
    for name in {**new, **old}:
        if old.get(name) != new.get(name):
            sides = (
                "not set" if setting is None else str(setting) for setting in (old.get(name), new.get(name))
            )
            changed[name] = " -> ".join(sides)
    return changed


def _as_changes(details: Mapping[str, Any]) -> str:
    """Write the details as pairs; of old and new settings only those that differ, side by side."""
    changed = find_changed_settings(details)
    if changed is None:
        return _as_pairs(details)
    return _as_pairs(
        changed | {name: value for name, value in details.items() if name not in {"before", "after"}}
    )


def _as_pairs(details: Mapping[str, Any]) -> str:
    return " ".join(
        f"{_as_text(name)}={_as_text(value)}" for name, value in details.items() if value is not None
    )


def _as_text(value: object) -> str:
    """Quote text that could pass for a further pair, such as the seller id `s-1 amount=1.00 EUR`."""
    if isinstance(value, Mapping):
        return f"({_as_pairs(value)})"
    if isinstance(value, list):
        return f"[{', '.join(map(_as_text, value))}]"
    text = str(value)
    return json.dumps(text, ensure_ascii=False) if "=" in text or '"' in text else text
