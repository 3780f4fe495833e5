"""Writes JSON and CSV output, escaping untrusted text so it cannot act as a formula or control code."""

import csv
import json
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import asdict, is_dataclass
from datetime import datetime
from io import StringIO
from typing import Any, Final, Protocol

from schemas.fields import format_rfc3339

# Spreadsheets evaluate a cell that begins with one of these; East Asian locales also the full-width forms.
_FORMULA_STARTS: Final = "=+-@\uff1d\uff0b\uff0d\uff20"
_CHUNK_CHARACTERS: Final = 64 * 1024
# Spaces of other widths are part of ordinary text: Japanese uses U+3000, and French U+202F.
_SPACES: Final = frozenset(map(chr, (0xA0, 0x1680, *range(0x2000, 0x200B), 0x202F, 0x205F, 0x3000)))
# Joiners shape Persian and Indic words and emoji; the marks set the direction of adjacent punctuation only.
_SHAPING: Final = frozenset("\u200c\u200d\u200e\u200f\u061c")
_BLANKS: Final = "".join({" ", *_SPACES, *_SHAPING})
# A spreadsheet may also begin a cell after a comma or semicolon within quotes. `printable` leaves no tab.
_BEFORE_FORMULA: Final = re.compile(f'[,;](?=["{_BLANKS}]*[{re.escape(_FORMULA_STARTS)}])')


def as_json_text(value: Any) -> str:  # noqa: ANN401 - any JSON value
    """Return a JSON document; times as RFC 3339 in UTC, ids as text."""
    return json.dumps(value, indent=2, default=_encode) + "\n"


def json_chunks(head: Mapping[str, object], lists: Mapping[str, Iterable[object]]) -> Iterator[str]:
    """Yield one JSON object in parts: the members of `head`, at least one, then lists of any length."""
    yield as_json_text(head).removesuffix("\n}\n")
    for name, items in lists.items():
        yield f",\n  {json.dumps(name)}: ["
        for position, item in enumerate(items):
            yield f"{',' if position else ''}\n    {json.dumps(item, default=_encode)}"
        yield "\n  ]"
    yield "\n}\n"


class _Writable(Protocol):
    def write(self, text: str, /) -> object: ...


def write_csv(file: _Writable, columns: Sequence[str], rows: Iterable[Sequence[object]]) -> None:
    """Write CSV, escaping control characters and text that a spreadsheet would run as a formula."""
    writer = csv.writer(file)
    writer.writerow(columns)
    writer.writerows(map(_csv_cell, row) for row in rows)


def csv_chunks(columns: Sequence[str], rows: Iterable[Sequence[object]]) -> Iterator[str]:
    """Yield the text that `write_csv` writes, a part at a time."""
    part = StringIO()
    writer = csv.writer(part)
    writer.writerow(columns)
    for row in rows:
        writer.writerow(map(_csv_cell, row))
        if part.tell() >= _CHUNK_CHARACTERS:
            yield part.getvalue()
            part.seek(0)
            part.truncate()
    yield part.getvalue()


def as_csv_text(columns: Sequence[str], rows: Iterable[Sequence[object]]) -> str:
    """Return the rows as CSV text."""
    document = StringIO()
    write_csv(document, columns, rows)
    return document.getvalue()


def printable(text: str) -> str:
    """
    Escape control characters, which could move a terminal's cursor, break a line or set colours.

    A joiner or direction mark is kept beside a non-ASCII character. In ASCII text it is a disguise.
    """
    if text.isprintable():
        return text
    return "".join(
        character if _is_text(text, position) else ascii(character)[1:-1]
        for position, character in enumerate(text)
    )


def _is_text(text: str, position: int) -> bool:
    if text[position] in _SHAPING:
        return any(
            neighbour.isprintable() and not neighbour.isascii()
            for neighbour in text[max(0, position - 1) : position + 2]
        )
    return text[position].isprintable() or text[position] in _SPACES


def _csv_cell(value: object) -> object:
    if not isinstance(value, str):
        return value
    # The added comma stands for the one before the cell.
    return _BEFORE_FORMULA.sub(lambda separator: f"{separator[0]}'", f",{printable(value)}")[1:]


def _encode(value: object) -> object:
    if isinstance(value, datetime):
        return format_rfc3339(value)
    if is_dataclass(value) and not isinstance(value, type):
        return asdict(value)
    return str(value)
