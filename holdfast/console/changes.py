"""Operators' actions, recorded or proposed, as fields with their old and new values."""

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any, Final

from holdfast.approvals.action_kinds import all_actions
from holdfast.approvals.describe import format_details
from holdfast.console.formats import action_label, capitalized, is_account_field, masked, words

_AMOUNT: Final = re.compile(r"([0-9,]+)((?:\.[0-9]+)? [A-Z]{3})")
_UNSET: Final = "not set"
_LABELS: Final = {
    "fee_bps": "Fee (basis points)",
    "first_name": "Proposed by",
    "line": "Entry",
    "statement_line": "Entry",
    "why": "Reason",
}

Pairs = list[tuple[str, str]]


@dataclass(frozen=True, slots=True)
class Described:
    """An operator's action as text, with amounts formatted and accounts masked; `changed` lists changes.

    Each change is (field, old value, new value).
    """

    title: str
    subject: str
    changed: list[tuple[str, str, str]]
    facts: Pairs

    @property
    def summary(self) -> str:
        changes = [f"{name}: {old} → {new}" for name, old, new in self.changed]
        return " · ".join([*changes, *(f"{name}: {value}" for name, value in self.facts)])


def describe_action(action: Mapping[Any, Any]) -> Described:
    """Describe a row of the action log, or an item of a proposal's effect."""
    details = format_details(action)
    changed = []
    if "after" in details:
        old, new = (dict(as_pairs({"": details.pop(side, None)})) for side in ("before", "after"))
        changed = [
            (name or "Value", old.get(name, _UNSET), new.get(name, _UNSET))
            for name in new | old
            if old.get(name) != new.get(name)
        ]
    kind = all_actions().get(action["action"])
    # Each amount shows its currency.
    left_out = ("currency", *(kind.internal_ids if kind else ()))
    shown = {name: value for name, value in details.items() if name not in left_out}
    facts = sorted(as_pairs(shown), key=lambda pair: not _AMOUNT.fullmatch(pair[1]))
    texts = [*(new for _, _, new in changed), *(text for _, text in facts)]
    if details.get("currency") and not any(map(_AMOUNT.fullmatch, texts)):
        facts.append(("Currency", str(details["currency"])))
    return Described(action_label(action["action"]), action["subject"], changed, facts)


def as_pairs(values: Mapping[str, Any]) -> Pairs:
    """Flatten nested values into (label, text) pairs for display, omitting empty values."""
    return [(capitalized(name.strip()), text) for name, text in _flatten(values, "", is_account=False)]


def _flatten(values: Mapping[str, Any], prefix: str, *, is_account: bool) -> Iterator[tuple[str, str]]:
    for name, value in values.items():
        path = f"{prefix} {_LABELS.get(name) or words(name)}"
        is_masked = is_account or is_account_field(name)
        if isinstance(value, Mapping):
            yield from _flatten(value, path, is_account=is_masked)
        elif isinstance(value, list) and any(isinstance(element, Mapping) for element in value):
            numbered = {str(number): element for number, element in enumerate(value, 1)}
            yield from _flatten(numbered, path, is_account=is_masked)
        elif value not in (None, "", []):
            texts = map(masked if is_masked else _text, value if isinstance(value, list) else [value])
            yield path, ", ".join(texts)


def _text(value: object) -> str:
    if isinstance(value, bool):
        return "yes" if value else "no"
    amount = _AMOUNT.fullmatch(str(value))
    return re.sub(r"\B(?=([0-9]{3})+$)", ",", amount[1]) + amount[2] if amount else str(value)
