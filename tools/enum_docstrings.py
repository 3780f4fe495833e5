"""Reads the docstrings of an enum's members, which Python does not keep."""

import ast


def describe_members(source: str) -> dict[str, str]:
    """
    Return the docstring below each member of an enum, by the member's name.

    Raises:
        ValueError: a member has no docstring.
    """
    [enum] = [node for node in ast.parse(source).body if isinstance(node, ast.ClassDef)]
    descriptions = {}
    for statement, following in zip(enum.body, [*enum.body[1:], None], strict=True):
        if not isinstance(statement, ast.Assign):
            continue
        name = ast.unparse(statement.targets[0])
        match following:
            case ast.Expr(value=ast.Constant(value=str(description))):
                descriptions[name] = description
            case _:
                raise ValueError(f"{enum.name}.{name} has no description: write a docstring below it")
    return descriptions
