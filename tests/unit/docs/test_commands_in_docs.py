"""Every `holdfast …` command line in the docs is accepted by the real parser."""

import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.unit.docs.command_lines import HOLDFAST, problem_of
from tools.commands_page import commands

EXAMPLES = {name: command.example for name, command in commands(HOLDFAST) if command.example}
CHECKOUT = Path(__file__).parents[3]
PAGES = sorted([*(CHECKOUT / "docs").rglob("*.md"), *CHECKOUT.glob("*.md")])
_GENERATED = re.compile(r"<!-- commands: begin.*", re.DOTALL)

_FENCE = re.compile(r"^ *```(\w*)\n(.*?)^ *```", re.MULTILINE | re.DOTALL)
# Commands that operators copy during an incident must be complete; elsewhere arguments may be left out.
_WHOLE_ON = (
    "CHANGELOG",
    "docs/runbook",
    "docs/operate/",
    "docs/start/quick-start",
    "docs/finance/approvals",
)


def _spans(page: str) -> Iterator[tuple[str, bool]]:
    """Yield each command line of a page, and whether it is in a code block rather than in backticks."""
    for language, block in _FENCE.findall(page):
        if language in {"console", "bash", "sh", "shell"}:
            for line in re.sub(r"\\\n\s*", " ", block).splitlines():
                command = re.sub(r"^\s*\$ ", "", line).strip()
                if command.startswith("holdfast "):
                    yield command, True
    for code in re.findall(r"(?<!`)`(holdfast [^`]+)`(?!`)", _FENCE.sub("", page)):
        yield " ".join(code.split()), False


def _find_command_lines() -> dict[str, list[tuple[str, bool]]]:
    by_page = {}
    for page in PAGES:
        text = _GENERATED.sub("", page.read_text())
        lines = list(dict.fromkeys(_spans(text)))
        if lines:
            by_page[str(page.relative_to(CHECKOUT))] = lines
    return by_page


COMMAND_LINES = _find_command_lines()


@pytest.mark.parametrize("page", COMMAND_LINES)
def test_documented_command_lines_parse(page: str) -> None:
    problems = {
        line: problem_of(line, whole=in_block or page.startswith(_WHOLE_ON))
        for line, in_block in COMMAND_LINES[page]
    }
    assert {line: problem for line, problem in problems.items() if problem is not None} == {}


@pytest.mark.parametrize("command", EXAMPLES)
def test_example_in_each_commands_help_parses(command: str) -> None:
    assert problem_of(f"holdfast {command} {EXAMPLES[command]}") is None


def test_more_than_100_command_lines_are_extracted_from_the_docs() -> None:
    """If a change of page format broke the extraction, the parsing test would pass with no input."""
    assert {"runbook", "deploying", "rotate-secrets", "backup", "quick-start"} <= {
        Path(page).stem for page in COMMAND_LINES
    }
    assert sum(map(len, COMMAND_LINES.values())) > 100


@pytest.mark.parametrize(
    "line",
    [
        "holdfast sellers show acme s-1",
        "holdfast seller show acme s-1 --jsno",
        "holdfast clawback add --shop acme --amount ten",
        "holdfast events replay --shop acme --since yesterday",
        "holdfast withdrawal approve|refuse acme w-1 --why …",
        "holdfast shop key revoke acme not-an-id --why …",
    ],
)
def test_invalid_command_line_is_detected(line: str) -> None:
    assert problem_of(line) is not None
