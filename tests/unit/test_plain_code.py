"""Three tricks that save lines and cost the reader stay out of the engine's packages."""

import ast
import re

import pytest

from tests.workflow_support.sources import sources

STARRED_VALUES = "`*(a, b)`: write the values out"
LOOP_OVER_ONE_VALUE = "`for x in (y,)`: assign the value in a statement"
TIMES_A_FLAG = '`"text" * flag`: use `if`'

_FLAG_NAME = re.compile(r"_?(is|are|has|may|needs)_")
_PHRASE = re.compile(r"[A-Za-z]{2} | [A-Za-z]{2}")


def is_flag(expression):
    """Whether an expression's form or name shows that it is a boolean."""
    match expression:
        case ast.Compare() | ast.UnaryOp(op=ast.Not()):
            return True
        case ast.BoolOp(values=operands):
            return any(map(is_flag, operands))
        case ast.Call(func=ast.Name(id="bool" | "any" | "all" | "isinstance")):
            return True
        case ast.Call(func=function):
            return is_flag(function)
        case ast.Name(id=name) | ast.Attribute(attr=name) | ast.Subscript(slice=ast.Constant(str(name))):
            return _FLAG_NAME.match(name) is not None
    return False


def is_phrase(expression):
    """Whether it is a string of words, which is only ever multiplied by a boolean."""
    match expression:
        case ast.Constant(str(text)):
            return _PHRASE.search(text) is not None
        case ast.JoinedStr(values=parts):
            return any(map(is_phrase, parts))
    return False


def find_trick(node):
    match node:
        case ast.Starred(value=ast.Tuple() | ast.List()):
            return STARRED_VALUES
        case ast.For(iter=values) | ast.comprehension(iter=values) if isinstance(
            values, ast.Tuple | ast.List
        ):
            # `[*sessions]` is a copy, of any length.
            if len(values.elts) == 1 and not isinstance(values.elts[0], ast.Starred):
                return LOOP_OVER_ONE_VALUE
        case ast.BinOp(op=ast.Mult()):
            if any(is_flag(factor) or is_phrase(factor) for factor in (node.left, node.right)):
                return TIMES_A_FLAG
    return None


def find_tricks(tree):
    """Yield the line and the description of each trick."""
    for node in ast.walk(tree):
        if trick := find_trick(node):
            # A comprehension's clause has no position of its own.
            place = node.iter if isinstance(node, ast.comprehension) else node
            yield place.lineno, trick


def test_engine_source_has_no_banned_line_saving_idiom():
    found = [
        f"{path}:{line}: {trick}" for path, tree in sources().items() for line, trick in find_tricks(tree)
    ]
    assert not found, "\n".join(found)


@pytest.mark.parametrize(
    ("source", "trick"),
    [
        ("row = (*(shop_id, order_id), amount)", STARRED_VALUES),
        ("book(*[shop_id, order_id])", STARRED_VALUES),
        ("[hold.amount for release in releases for hold in (release.hold,)]", LOOP_OVER_ONE_VALUE),
        ("{hold.id: 0 for release in releases for hold in [release.hold]}", LOOP_OVER_ONE_VALUE),
        ("for hold in (release.hold,): ...", LOOP_OVER_ONE_VALUE),
        ("'s' * (count > 1)", TIMES_A_FLAG),
        ("'!' * (not paid)", TIMES_A_FLAG),
        ("'!' * bool(debts)", TIMES_A_FLAG),
        ("'!' * (debts and is_late(order))", TIMES_A_FLAG),
        ("request['is_refused'] * '!'", TIMES_A_FLAG),
        ("[warning] * hold.is_frozen", TIMES_A_FLAG),
        ("BYTE_ORDER_MARK * has_prose", TIMES_A_FLAG),
        ("'already ' * again", TIMES_A_FLAG),
        ("f' by {operator}' * decided", TIMES_A_FLAG),
        ("""f"{'USER@' * has_login}HOST" """, TIMES_A_FLAG),
    ],
)
def test_checker_flags_each_banned_idiom(source, trick):
    assert list(find_tricks(ast.parse(source))) == [(1, trick)]


@pytest.mark.parametrize(
    "source",
    [
        "'-' * width",
        "' --- |' * len(columns)",
        "'=' * (-len(text) % 4)",
        "[None] * len(events)",
        "in_transit_minor * rate",
        "(*key, *(money(amount) for amount in amounts))",
        "(*(('api_url',) if has_broker else ()), 'out')",
        "for side in (debit, credit): ...",
        "for session in [*sessions]: ...",
    ],
)
def test_checker_accepts_plain_code(source):
    assert list(find_tricks(ast.parse(source))) == []
