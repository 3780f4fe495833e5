"""The engine's parsed source files, for tests of its structure."""

import ast
import gc
from functools import cache
from pathlib import Path

ROOT = Path(__file__).parents[2]
PACKAGES = ("accounting", "banks", "holdfast", "infra", "ledger", "schemas", "workers")
MIGRATIONS = "infra/postgres/migrations/"


@cache
def sources():
    paths = sorted(path for package in PACKAGES for path in (ROOT / package).rglob("*.py"))
    named = {path.relative_to(ROOT).as_posix(): path for path in paths}
    # The trees stay to the end, and the garbage collector would keep searching their million nodes.
    gc.disable()
    try:
        return {
            name: ast.parse(path.read_text())
            for name, path in named.items()
            if not name.startswith(MIGRATIONS)
        }
    finally:
        gc.freeze()
        gc.enable()


@cache
def texts(tree):
    """Return the string literals, except docstrings; the placeholders of an f-string become `{}`."""
    nodes = list(ast.walk(tree))
    skipped = {id(node.value) for node in nodes if isinstance(node, ast.Expr)}
    found = []
    for node in nodes:
        if isinstance(node, ast.JoinedStr):
            found.append(
                "".join(part.value if isinstance(part, ast.Constant) else "{}" for part in node.values)
            )
        elif isinstance(node, ast.Constant) and isinstance(node.value, str) and id(node) not in skipped:
            found.append(node.value)
    return found
