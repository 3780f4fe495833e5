"""Functions stay under sixty lines."""

import ast
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

CHECKOUT = Path(__file__).parents[2]
MOST_LINES_OF_A_FUNCTION = 59

# Released migrations never change.
_RELEASED = "infra/postgres/migrations/versions/"


def _sources() -> dict[str, str]:
    """Return the text of each tracked Python file, except released ones that must not change."""
    listed = subprocess.run(
        ["git", "ls-files", "-z", "*.py"], cwd=CHECKOUT, capture_output=True, text=True, check=True
    ).stdout
    names = (name for name in listed.split("\0") if name and not name.startswith(_RELEASED))
    return {name: (CHECKOUT / name).read_text() for name in names if (CHECKOUT / name).exists()}


def _long_nodes(parent: ast.AST) -> Iterator[ast.AST]:
    """Yield a node's descendants, skipping statements that are too short to contain a long function."""
    for node in ast.iter_child_nodes(parent):
        if (
            not isinstance(node, ast.stmt)
            or (node.end_lineno or 0) - node.lineno + 1 > MOST_LINES_OF_A_FUNCTION
        ):
            yield node
            yield from _long_nodes(node)


def _long_functions(source: str) -> list[str]:
    return [
        node.name
        for node in _long_nodes(ast.parse(source))
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)
    ]


@pytest.mark.system
def test_no_function_has_sixty_lines() -> None:
    long = {f"{file} {name}" for file, source in _sources().items() for name in _long_functions(source)}
    assert long == set()


def test_function_one_line_over_the_limit_is_reported() -> None:
    body = "    pass\n" * (MOST_LINES_OF_A_FUNCTION - 1)
    assert _long_functions(f"def fits():\n{body}async def too_long():\n{body}    pass\n") == ["too_long"]
    method = "class Outer:\n  def inner():\n"
    assert _long_functions(f"{method}{body}    pass\n") == ["inner"]
