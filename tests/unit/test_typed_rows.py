"""Rows leave the module that selects them as typed records, so that mypy checks each use of a column."""

import ast
import re

import pytest

from tests.workflow_support.sources import sources

_UNTYPED_ROW = re.compile(r"\bRow\[[^]]*\b(Any|object)\b")
# These handle the rows of their caller's own query.
_GENERIC = {
    "accounting/actions/review.py: rows",
    "accounting/journal/hold_shares.py: as_released_share",
    "holdfast/office/shared_records.py: describe_instruction",
    "workers/query/listing/exports.py: read_batches",
    "workers/payout/transfers/instruction_store.py: from_row",
}


def exposing_rows(scope):
    """Yield the public functions and fields, and the aliases, whose types have an untyped row."""
    for node in scope.body:
        match node:
            case ast.ClassDef(name=name) if not name.startswith("_"):
                yield from exposing_rows(node)
                continue
            case ast.FunctionDef(name=name) | ast.AsyncFunctionDef(name=name) if not name.startswith("_"):
                types = [node.args, node.returns]
            case ast.AnnAssign(target=ast.Name(id=name)):
                types = [node.annotation, node.value]
            case ast.Assign(targets=[ast.Name(id=name)]):
                types = [node.value]
            case _:
                continue
        if any(annotation and _UNTYPED_ROW.search(ast.unparse(annotation)) for annotation in types):
            yield name


def test_no_module_exposes_an_untyped_database_row_except_the_listed_generic_helpers():
    found = {f"{path}: {name}" for path, tree in sources().items() for name in exposing_rows(tree)}
    assert found == _GENERIC, "use a NamedTuple or dataclass: `Record(**row._asdict())`"


@pytest.mark.parametrize(
    "source",
    [
        "def found() -> Sequence[Row[*tuple[Any, ...]]]: ...",
        "class Reader:\n def found(self, row: Row[Any] | None): ...",
        "class Record:\n found: Row[int, Any]",
        "found = Row[Any]",
    ],
)
def test_checker_flags_an_untyped_database_row_in_a_signature_field_or_alias(source):
    assert list(exposing_rows(ast.parse(source))) == ["found"]
