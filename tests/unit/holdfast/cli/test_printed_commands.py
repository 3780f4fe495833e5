"""Every `holdfast …` in a message of the source names a real command, and parses if it has arguments."""

import ast
import re

from tests.unit.docs.command_lines import problem_of
from tests.workflow_support.sources import sources

_QUOTED = re.compile(r"`(holdfast [^`]+)`")
_VALUE = "\0"
# Each inserted value is tried as each of these.
_SAMPLES = ("3", "2026-11-23T08:00:00Z", "2026-11-23", "01a214cf-6e49-7ce5-b037-620522cf80c7", "EUR", "up")


def printed_lines():
    for path, tree in sources().items():
        skipped = {
            id(part) for node in ast.walk(tree) if isinstance(node, ast.JoinedStr) for part in node.values
        }
        skipped |= {id(node.value) for node in ast.walk(tree) if isinstance(node, ast.Expr)}
        for node in ast.walk(tree):
            if isinstance(node, ast.JoinedStr):
                text = "".join(
                    part.value if isinstance(part, ast.Constant) else _VALUE for part in node.values
                )
            elif isinstance(node, ast.Constant) and id(node) not in skipped:
                text = str(node.value)
            else:
                continue
            yield from ((path, line) for line in _QUOTED.findall(text))


def test_every_printed_command_line_parses():
    lines = set(printed_lines())
    problems = {}
    assert len(lines) > 50
    for path, line in lines:
        found = [problem_of(line.replace(_VALUE, sample).replace(" ROLE", " finance")) for sample in _SAMPLES]
        if all(found):
            problems[path, line.replace(_VALUE, "{}")] = found[0]
    assert problems == {}
