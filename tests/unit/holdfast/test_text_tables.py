"""Tables as aligned text."""

import cProfile
import pstats
import re
from io import BytesIO, StringIO, TextIOWrapper

import pytest
from rich.cells import cell_len

from accounting.actions.result import Table
from holdfast.rendering import as_table_text


class Terminal(StringIO):
    def isatty(self):
        return True


@pytest.fixture
def on_terminal(monkeypatch):
    monkeypatch.setenv("TERM", "xterm")
    monkeypatch.delenv("TTY_COMPATIBLE", raising=False)

    def draw(table, *, columns):
        monkeypatch.setenv("COLUMNS", str(columns))
        return as_table_text(table, fit=Terminal())

    return draw


def without_bold(text):
    return re.sub("\x1b\\[[01]m", "", text)


def test_columns_align_by_the_width_of_their_characters():
    rows = [("山田 花子", 5), ("Zoe\u0308", 1234567), ("ann", None)]
    assert as_table_text(Table(("name", "amount#"), rows, "Sellers")).split("\n") == [
        "Sellers",
        "",
        " name         amount",
        " ───────────────────",
        " 山田 花子         5",
        " Zoe\u0308         1234567",
        " ann",
        "",
        "",
    ]


def test_table_without_rows_has_its_headings():
    assert as_table_text(Table(("id", "amount#"), [])) == "\n id   amount\n ───────────\n\n"


def test_short_row_leaves_its_last_columns_empty():
    assert " total\n" in as_table_text(Table(("id", "amount#"), [("o-1", 5), ("total",)]))


def test_terminal_wraps_the_widest_column_at_spaces(on_terminal):
    table = Table(("id", "reason"), [("o-1", "the parcel never arrived")])
    assert without_bold(on_terminal(table, columns=20)).splitlines()[3:5] == [
        " o-1   the parcel",
        "       never",
    ]


@pytest.mark.parametrize("columns", [1, 12, 21, 40])
def test_narrow_terminal_loses_no_character(on_terminal, columns):
    table = Table(("a", "b#"), [("x" * 64, "山" * 30)])
    drawn = without_bold(on_terminal(table, columns=columns))
    assert drawn.count("x") == 64
    assert drawn.count("山") == 30
    # Two columns of two cells, their gap and the margins take 9.
    assert max(map(cell_len, drawn.splitlines())) <= max(columns, 9)


def test_only_title_and_headings_are_styled_on_a_terminal(on_terminal):
    table = Table(("note",), [("[red]a\x1b[2J\n:smile:",)], "Notes")
    title, _, heading, _, row, _ = on_terminal(table, columns=80).splitlines()
    assert title == "\x1b[1mNotes\x1b[0m"
    assert heading == "\x1b[1m note\x1b[0m"
    assert row == r" [red]a\x1b[2J\n:smile:"


def test_table_can_be_written_in_a_single_byte_encoding():
    output = TextIOWrapper(BytesIO(), encoding="latin-1")
    assert as_table_text(Table(("id",), [("o-1",)]), fit=output) == "\n id\n ---\n o-1\n\n"


def test_long_table_takes_few_function_calls_a_cell():
    """Rich's own tables take hundreds."""
    rows = [(f"order-{number}", "released", f"{number}.00 EUR") for number in range(1000)]
    as_table_text(Table(("imports what it needs",), []))
    with cProfile.Profile() as profile:
        as_table_text(Table(("order", "kind", "amount#"), rows))
    assert pstats.Stats(profile).total_calls < 25 * 3 * len(rows)
