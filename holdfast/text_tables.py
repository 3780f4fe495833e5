"""
Tables as aligned text.

Rich measures the characters and knows the terminal. Its own tables are far too slow for long lists.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from datetime import datetime
from io import StringIO
from itertools import zip_longest
from typing import IO, Final

from rich.cells import cell_len, chop_cells
from rich.console import Console

from accounting.actions.result import Table, moment
from infra.documents import printable

# Redirected output has no width; nothing in it should be cut.
_REDIRECTED_WIDTH: Final = 400
_MAX_CELL: Final = 300
# A wide character must fit.
_NARROWEST_COLUMN: Final = 2
_MARGIN: Final = " "
_GAP: Final = "   "


@dataclass(slots=True)
class _Column:
    heading: str
    width: int
    is_number: bool

    def align(self, text: str) -> str:
        padding = " " * (self.width - _width(text))
        return padding + text if self.is_number else text + padding


def draw_table(table: Table, *, fit: IO[str] | None) -> str:
    """Format a table as text, sized for the stream `fit` if that is a terminal."""
    screen = Console(file=fit or StringIO())
    rows = [[_cell(value) for value in row] for row in table.rows]
    columns = [_measure(name, cells) for name, *cells in zip_longest(table.columns, *rows, fillvalue="")]
    _narrow(columns, screen.width if screen.is_terminal else _REDIRECTED_WIDTH)
    width = _table_width(columns)
    rule = "-" if screen.options.ascii_only else "─"

    lines = [] if table.title is None else _bold(_wrap(printable(table.title), width), screen)
    lines.append("")
    lines += _bold(list(_row_lines([column.heading for column in columns], columns)), screen)
    lines.append(_MARGIN + rule * (width - 2 * len(_MARGIN)))
    for row in rows:
        lines += _row_lines(row, columns)
    return "\n".join(lines) + "\n\n"


def _cell(value: object) -> str:
    if value is None:
        return ""
    if isinstance(value, bool):
        return "yes" if value else "no"
    if isinstance(value, datetime):
        return moment(value)
    text = printable(str(value))
    return text if len(text) <= _MAX_CELL else text[: _MAX_CELL - 1] + "…"


def _measure(name: str, cells: Sequence[str]) -> _Column:
    heading = printable(name.removesuffix("#"))
    return _Column(heading, max(map(_width, [heading, *cells])), is_number=name.endswith("#"))


def _width(text: str) -> int:
    """Return how many of a terminal's cells printable text takes."""
    return len(text) if text.isascii() else cell_len(text)


def _table_width(columns: Sequence[_Column]) -> int:
    return sum(column.width for column in columns) + len(_GAP) * (len(columns) - 1) + 2 * len(_MARGIN)


def _narrow(columns: Sequence[_Column], available: int) -> None:
    """Take the excess width from the widest columns."""
    for _ in range(_table_width(columns) - available):
        widest = max(columns, key=lambda column: column.width)
        if widest.width > _NARROWEST_COLUMN:
            widest.width -= 1


def _row_lines(cells: Sequence[str], columns: Sequence[_Column]) -> Iterator[str]:
    wrapped = [_wrap(cell, column.width) for cell, column in zip(cells, columns, strict=False)]
    for parts in zip_longest(*wrapped, fillvalue=""):
        yield (_MARGIN + _GAP.join(map(_Column.align, columns, parts, strict=False))).rstrip()


def _wrap(text: str, width: int) -> list[str]:
    """Break text into lines at spaces, and within a word that is longer than a line."""
    if _width(text) <= width:
        return [text]
    lines: list[str] = []
    for word in text.split(" "):
        if lines and _width(f"{lines[-1]} {word}") <= width:
            lines[-1] += f" {word}"
        else:
            lines += chop_cells(word, width)
    return lines or [""]


def _bold(lines: list[str], screen: Console) -> list[str]:
    return lines if screen.color_system is None else [f"\x1b[1m{line}\x1b[0m" for line in lines]
