"""No assertion hides a comparison in a tuple, where a failure would show only `False != True`."""

import ast

import pytest

from tests.workflow_support.sources import ROOT


def is_comparison(expression):
    match expression:
        case ast.Compare() | ast.UnaryOp(op=ast.Not()):
            return True
        case ast.BoolOp(values=operands):
            return any(map(is_comparison, operands))
    return False


def hides_a_comparison(operand):
    return isinstance(operand, ast.Tuple | ast.List) and any(map(is_comparison, operand.elts))


def find_hidden_comparisons(source):
    """Yield the line of each assertion that compares a tuple or a list of comparisons."""
    for node in ast.walk(ast.parse(source)):
        match node:
            case ast.Assert(test=ast.Compare(left=left, comparators=others)):
                if any(map(hides_a_comparison, [left, *others])):
                    yield node.lineno


def test_no_test_hides_a_comparison_in_a_tuple():
    found = [
        f"{path.relative_to(ROOT)}:{line}"
        for path in sorted((ROOT / "tests").rglob("*.py"))
        for line in find_hidden_comparisons(path.read_text())
    ]
    assert not found, "Write one assertion for each fact:\n" + "\n".join(found)


@pytest.mark.parametrize(
    "source",
    [
        "assert (code, 'unknown shop' in err) == (1, True)",
        "assert [code, paid > 0] == [1, True], err",
        "assert (1, True) == (code, not out)",
        "assert (code, out and 'ok' in out) == expected",
    ],
)
def test_checker_flags_a_comparison_nested_in_an_asserted_tuple_or_list(source):
    assert list(find_hidden_comparisons(source)) == [1]


@pytest.mark.parametrize(
    "source",
    [
        "assert (event.type, event.data['reason']) == ('payout.failed', 'charged_back')",
        "assert (code, out or '') == (0, '')",
        "assert ('warning' in err) == is_late",
    ],
)
def test_checker_accepts_assertions_without_a_comparison_nested_in_a_tuple(source):
    assert list(find_hidden_comparisons(source)) == []
