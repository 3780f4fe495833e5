"""CSV files as providers write them and as spreadsheets save them again."""

import csv
import re
from collections.abc import Callable, Collection, Iterable, Iterator
from dataclasses import dataclass
from itertools import islice
from typing import Final

lazy from bs4 import UnicodeDammit

from banks.amounts import WrongAmount, minor_units
from banks.iso20022.formats.messages import USUAL_ENCODINGS, Unreadable
from schemas.currencies import CURRENCY_DIGITS

_MAX_TITLE_ROWS: Final = 30
_MAX_ROW_CHARACTERS: Final = 1 << 20
_CHUNK_CHARACTERS: Final = 1 << 16
_DELIMITERS: Final = ",;\t|"
_LINE: Final = re.compile(r"[^\r\n]*(?:\r\n|\r|\n)")
# Spaces and apostrophes only ever separate thousands.
_GROUPING: Final = " '\u00a0\u202f\u2019"
_GROUP_DIGITS: Final = 3
# By decimal mark. South Asia groups by lakhs and crores, as in 1,23,45,678.90, and has no decimal comma.
_GROUPED: Final = {
    ".": rf"[1-9][0-9]{{0,2}}(?:[,{_GROUPING}][0-9]{{3}})+|[1-9][0-9]?(?:,[0-9]{{2}})+,[0-9]{{3}}",
    ",": rf"[1-9][0-9]{{0,2}}(?:[.{_GROUPING}][0-9]{{3}})+",
}
_NUMBER: Final = {
    mark: re.compile(rf"([0-9]*|{grouped})(?:[{mark}]([0-9]+))?", re.ASCII)
    for mark, grouped in _GROUPED.items()
}
# The remedy for a file without its header, which a wrong encoding hides too.
SAVE_AS_CSV: Final = 'its encoding may be the cause, so save it as "CSV UTF-8"'


@dataclass(frozen=True, slots=True)
class Header:
    """The row that names the columns. `line` counts from 1, and `columns` are normalized."""

    line: int
    delimiter: str
    columns: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Row:
    """The wanted cells of one row, by normalized column name; a column that the file lacks is absent."""

    line: int
    cells: dict[str, str]

    def __getitem__(self, column: str) -> str:
        return self.cells.get(normalize(column), "")


def decode_csv(content: bytes) -> str:
    """Return the text of a file in UTF-8, in Windows-1252, or in the encoding of its byte order mark."""
    return UnicodeDammit(content, user_encodings=USUAL_ENCODINGS).unicode_markup or ""


def normalize(name: str) -> str:
    """Return a name in lower case, with underscores between its words."""
    return "_".join(name.lower().split())


def find_header(source: str, names: Collection[str]) -> Header | None:
    """Return the first row near the top that has at least two of these normalized column names."""
    try:
        for number, line in enumerate(islice(_lines(source), _MAX_TITLE_ROWS + 1), start=1):
            for delimiter in _DELIMITERS:
                columns = _split_names(line, delimiter)
                if len({column for column in columns if column in names}) > 1:
                    cells = next(csv.reader([line], delimiter=delimiter, skipinitialspace=True))
                    return Header(number, delimiter, tuple(map(normalize, cells)))
    except Unreadable, csv.Error:
        return None
    return None


def guess_header(source: str) -> Header | None:
    """Return the row near the top with the most names, to say what a file has instead of the wanted ones."""
    try:
        rows = [
            Header(number, delimiter, _split_names(line, delimiter))
            for number, line in enumerate(islice(_lines(source), _MAX_TITLE_ROWS + 1), start=1)
            for delimiter in _DELIMITERS
        ]
    except Unreadable:
        return None
    if not all(name.isprintable() for row in rows for name in row.columns):
        return None
    tabular = (row for row in rows if len(row.columns) > 1)
    return max(tabular, key=lambda row: sum(name[:1].isalpha() for name in row.columns), default=None)


def _split_names(line: str, delimiter: str) -> tuple[str, ...]:
    """Return the normalized names in a line, which need not be valid CSV."""
    return tuple(normalize(cell.strip().strip('"')) for cell in line.split(delimiter))


def read_rows(
    source: str,
    header: Header,
    columns: Iterable[str],
    *,
    on_long_row: Callable[[int, str], None] | None = None,
) -> Iterator[Row]:
    """
    Yield the rows below the header, without empty rows and repetitions of the header.

    With `on_long_row`, a row with too many cells is skipped, and reported to it by line and message.

    Raises:
        Unreadable: a wanted column appears twice, or a row is malformed.
    """
    places = {name: header.columns.index(name) for name in map(normalize, columns) if name in header.columns}
    for name in places:
        if header.columns.count(name) > 1:
            raise Unreadable(f"has two columns named {name}: remove one")
    below = islice(_lines(source), header.line, None)
    reader = csv.reader(below, delimiter=header.delimiter, skipinitialspace=True, strict=True)
    width = len(header.columns)
    try:
        for cells in reader:
            line = header.line + reader.line_num
            if "".join(cells[width:]).strip():
                message = (
                    f"line {line} has {len(cells)} cells and the header {width}:"
                    f" put quotes around values that contain {header.delimiter!r}"
                )
                if on_long_row is None:
                    raise Unreadable(message)
                on_long_row(line, message)
                continue
            wanted = {name: cells[at].strip() if at < len(cells) else "" for name, at in places.items()}
            is_header = all(normalize(cell) == name for name, cell in wanted.items())
            if "".join(cells).strip() and not is_header:
                yield Row(line, wanted)
    except csv.Error as error:
        raise Unreadable(f"line {header.line + reader.line_num} is not valid CSV: {error}") from None


def _lines(source: str) -> Iterator[str]:
    rest = ""
    for start in range(0, len(source), _CHUNK_CHARACTERS):
        text = rest + source[start : start + _CHUNK_CHARACTERS].replace("\ufeff", "")
        # A carriage return at the end may be the first half of a line break.
        end = max(text.rfind("\n"), text.rfind("\r", 0, -1)) + 1
        yield from _LINE.findall(text, 0, end)
        rest = text[end:]
        if len(rest) > _MAX_ROW_CHARACTERS:
            raise Unreadable(f"has a line of more than {_MAX_ROW_CHARACTERS} characters")
    if rest:
        yield rest


def find_decimal_mark(rows: Iterable[Row], columns: Collection[str]) -> str | None:
    """
    Return the file's decimal mark, or None if no amount can be read in only one way.

    Raises:
        Unreadable: the file uses both marks.
    """
    seen: dict[str, str] = {}
    for row in rows:
        for column in columns:
            digits = _split_sign(row[column])[1]
            marks = [mark for mark, number in _NUMBER.items() if number.fullmatch(digits)]
            if len(marks) == 1 and marks[0] not in seen:
                seen[marks[0]] = f"{row[column]} in line {row.line}"
    if len(seen) > 1:
        raise Unreadable(f"mixes decimal points and commas ({seen['.']}, {seen[',']}): export it again")
    return next(iter(seen), None)


def parse_amount(text: str, currency: str, decimal_mark: str | None) -> int:
    """
    Return a signed amount in minor units; an empty cell is 0.

    Raises:
        WrongAmount: it is malformed, too precise, or ambiguous without a decimal mark.
    """
    if not text:
        return 0
    sign, digits = _split_sign(text)
    found = _NUMBER[decimal_mark or "."].fullmatch(digits)
    if found is None or not digits:
        # A spreadsheet writes this for a symbol that the file's encoding lacks.
        hint = "; if ? was a currency symbol, save it as CSV in UTF-8" if "?" in text else ""
        raise WrongAmount(f"{text[:40]!r} is not a plain number{hint}")
    if decimal_mark is None and ("." in digits or "," in digits):
        remedy = "save it without thousands separators"
        if CURRENCY_DIGITS.get(currency, 0) >= _GROUP_DIGITS:
            remedy = (
                f"{currency} allows both, and no other amount shows which; write {digits}0 for decimals, or"
                f" {''.join(filter(str.isdigit, digits))} for thousands"
            )
        raise WrongAmount(f"{text} may have decimals or a thousands separator: {remedy}")
    whole = "".join(filter(str.isdigit, found[1]))
    return sign * minor_units(f"{whole}.{found[2] or ''}", currency)


def _split_sign(text: str) -> tuple[int, str]:
    if text.startswith(("-", "\u2212")):
        return -1, text[1:]
    if text.startswith("(") and text.endswith(")"):
        return -1, text[1:-1]
    return (-1, text[:-1]) if text.endswith("-") else (1, text.removeprefix("+"))
