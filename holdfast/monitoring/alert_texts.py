"""
The meaning and the action of each shipped alert, from the `description` of its rule.

The notification, the alert's runbook entry and a to-do item about the same fact all show this one text. It
is plain text without template variables. It cites a runbook entry as `(runbook: Title)`, and another page
by its path in the repository.
"""

import re
from collections.abc import Mapping
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Final

_RULES: Final = Path(__file__).parents[1] / "deploy/files/monitoring/alerts"
# An installation has no YAML parser. A test compares what this finds with what one reads.
_RULE: Final = re.compile(
    r"(?P<name>\w+)\n.*labels: \{severity: (?P<severity>\w+)\}"
    r".*description: >-\n(?P<meaning>.+?)\n\n +Action: (?P<action>.+?)\n"
    r" +runbook_url: [^#\n]+#(?P<anchor>[\w-]+)",
    re.DOTALL,
)


@dataclass(frozen=True, slots=True)
class AlertText:
    name: str
    severity: str
    meaning: str
    action: str
    anchor: str
    """Of its entry in the runbook."""


def parse_alert_texts(rule_file: str) -> list[AlertText]:
    """
    Return the text of each alert in a rule file.

    Raises:
        ValueError: a rule's description lacks the meaning or the action.
    """
    texts = []
    for rule in rule_file.split("- alert: ")[1:]:
        found = _RULE.match(rule)
        if found is None:
            raise ValueError(
                f"{rule.split()[0]} needs `description: >-` above its runbook_url, with a paragraph for its"
                " meaning and one that begins with 'Action: '"
            )
        fields = {name: " ".join(value.split()) for name, value in found.groupdict().items()}
        texts.append(AlertText(**fields))
    return texts


@cache
def all_alert_texts() -> Mapping[str, AlertText]:
    """Return the text of every shipped alert by its name."""
    rule_files = [path.read_text(encoding="utf-8") for path in sorted(_RULES.glob("*.yaml"))]
    return {text.name: text for rule_file in rule_files for text in parse_alert_texts(rule_file)}


def action_of(alert: str) -> str:
    return all_alert_texts()[alert].action
