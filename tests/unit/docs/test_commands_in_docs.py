"""Every `holdfast …` that a page shows is a command with options that exist, as the real one reads it."""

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
# What somebody copies at three in the morning is whole; elsewhere a command may be named with less.
_WHOLE_ON = (
    "CHANGELOG",
    "docs/runbook",
    "docs/operate/",
    "docs/start/quick-start",
    "docs/start/local-",
    "docs/finance/approvals",
)


def _spans(page: str) -> Iterator[tuple[str, bool]]:
    """Yield what a page shows as a command line, and whether it stands in a block, else between backticks."""
    for language, block in _FENCE.findall(page):
        if language in {"console", "bash", "sh", "shell"}:
            for line in re.sub(r"\\\n\s*", " ", block).splitlines():
                command = re.sub(r"^\s*\$ ", "", line).strip()
                if command.startswith("holdfast "):
                    yield command, True
    for code in re.findall(r"(?<!`)`(holdfast [^`]+)`(?!`)", _FENCE.sub("", page)):
        yield " ".join(code.split()), False


SHOWN = {
    str(page.relative_to(CHECKOUT)): shown
    for page in PAGES
    if (shown := list(dict.fromkeys(_spans(_GENERATED.sub("", page.read_text(encoding="utf-8"))))))
}


@pytest.mark.parametrize("page", SHOWN)
def test_command_lines_of_the_docs_are_such_as_holdfast_takes(page: str) -> None:
    problems = {
        line: problem_of(line, whole=in_block or page.startswith(_WHOLE_ON)) for line, in_block in SHOWN[page]
    }
    assert {line: problem for line, problem in problems.items() if problem is not None} == {}


@pytest.mark.parametrize("command", EXAMPLES)
def test_example_of_a_commands_help_is_one_that_holdfast_takes(command: str) -> None:
    assert problem_of(f"holdfast {command} {EXAMPLES[command]}") is None


def test_the_pages_show_what_this_looks_for() -> None:
    """Else a change of how pages are written would leave nothing to check."""
    assert {"runbook", "deploying", "rotate-secrets", "backup", "quick-start"} <= {
        Path(page).stem for page in SHOWN
    }
    assert sum(map(len, SHOWN.values())) > 100


@pytest.mark.parametrize(
    "line",
    [
        "holdfast sellers show acme s-1",
        "holdfast seller show acme s-1 --jsno",
        "holdfast claim add --shop acme --amount ten",
        "holdfast events replay --shop acme --since yesterday",
        "holdfast withdrawal approve|refuse acme w-1 --why …",
        "holdfast shop key revoke acme not-an-id --why …",
    ],
)
def test_a_line_that_nobody_can_give_is_found(line: str) -> None:
    assert problem_of(line) is not None
