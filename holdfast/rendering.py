"""Results as text or JSON. Untrusted text is escaped so that it cannot forge a line."""

import re
from typing import IO

from accounting.actions.result import Result, Table
from infra.documents import as_json_text, printable
lazy from holdfast.text_tables import draw_table


def render(result: Result, *, as_json: bool, fit: IO[str] | None = None) -> str:
    """Format a command's result as text or JSON; tables are sized for `fit` if that is a terminal."""
    if as_json:
        return as_json_text(result.data)
    parts = [result.text] if isinstance(result.text, str | Table) else result.text
    return "".join(
        printable(part) + "\n" if isinstance(part, str) else as_table_text(part, fit=fit) for part in parts
    )


def as_table_text(table: Table, *, fit: IO[str] | None = None) -> str:
    """Format a table as text, sized for the stream `fit` if that is a terminal."""
    return draw_table(table, fit=fit)


def without_transfer_id(line: str) -> str:
    """Drop the end-to-end id that ends a line about a transfer, which the line also names by its own id."""
    return re.sub(r" \([0-9a-f]{32}\)$", "", line)
