"""The states that a table allows are those of an enum."""

import ast
from pathlib import Path

from infra.postgres import tables


def test_every_check_constraint_on_a_state_column_is_built_from_an_enum() -> None:
    """The test reads the source code, because a hand-written constraint would give the same SQL."""
    checks = [
        ast.unparse(call.args[0])
        for path in Path(tables.__file__).parent.glob("*.py")
        for call in ast.walk(ast.parse(path.read_text()))
        if isinstance(call, ast.Call)
        and ast.unparse(call.func) == "CheckConstraint"
        and "name='state'" in map(ast.unparse, call.keywords)
    ]
    assert [check for check in checks if not check.startswith("is_one_of('state', ")] == []
    assert len(checks) == sum("state" in table.c for table in tables.metadata.tables.values())
