"""`python -m tools.tables_page`: generate docs/reference/tables.md from the comment above each table."""

import ast
import re
from pathlib import Path

from tools.generated_table import table, with_generated

PAGE = Path(__file__).parents[1] / "docs/reference/tables.md"
MODULES = Path(__file__).parents[1] / "infra/postgres/tables"
_TABLE = re.compile(r'((?:^#.*\n)*)^\w+ = Table\(\s*"(\w+)"', re.MULTILINE)


def describe_tables(source: str) -> list[tuple[str, str]]:
    """
    Return each table of a module with the first paragraph of its comment, sorted by name.

    Raises:
        ValueError: a table has no comment.
    """
    rows = []
    for comment, name in _TABLE.findall(source):
        if not comment:
            raise ValueError(f"the table {name} has no description: write a comment directly above it")
        first_paragraph = comment.partition("\n#\n")[0]
        rows.append((f"`{name}`", re.sub(r"(?m)^# ", "", first_paragraph)))
    return sorted(rows)


def with_tables(page: str) -> str:
    """Return the page with a section for each module, under the first line of its docstring."""
    sections = []
    for module in sorted(MODULES.glob("*.py")):
        source = module.read_text()
        if rows := describe_tables(source):
            title = module.stem.replace("_", " ").capitalize()
            summary = (ast.get_docstring(ast.parse(source)) or "").partition("\n")[0]
            sections.append(f"## {title}\n\n{summary}\n\n{table(('table', 'contents'), rows)}")
    return with_generated(page, "tables", "\n".join(sections))


if __name__ == "__main__":
    PAGE.write_text(with_tables(PAGE.read_text()))
