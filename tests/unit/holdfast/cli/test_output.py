"""Text and JSON output of commands."""

import csv
import json
import re
from datetime import UTC, datetime
from itertools import product
from uuid import UUID

import pytest

from accounting.amounts import money
from holdfast.cli.output import print_json, print_table
from infra.documents import as_csv_text, csv_chunks, printable


@pytest.mark.parametrize(
    ("amount_minor", "currency", "shown"),
    [
        (123456, "CNY", "1234.56 CNY"),
        (5, "EUR", "0.05 EUR"),
        (1234, "JPY", "1234 JPY"),
        (1234, "BHD", "1.234 BHD"),
        (-5, "EUR", "-0.05 EUR"),
        (0, "CNY", "0.00 CNY"),
    ],
)
def test_amounts_are_printed_with_their_currencys_decimal_places(
    amount_minor: int, currency: str, shown: str
) -> None:
    assert money(amount_minor, currency) == shown


def test_json_keeps_integers_beyond_53_bits_and_writes_times_in_utc(
    capsys: pytest.CaptureFixture[str],
) -> None:
    print_json(
        {"amount": 10**20, "at": datetime(2026, 11, 23, 8, tzinfo=UTC), "id": UUID(int=1)},
    )
    assert json.loads(capsys.readouterr().out) == {
        "amount": 10**20,
        "at": "2026-11-23T08:00:00Z",
        "id": "00000000-0000-0000-0000-000000000001",
    }


def test_untrusted_text_cannot_move_the_cursor_or_forge_a_line() -> None:
    assert printable("a\x1b[2J\r\nb\u2028c\u202e") == r"a\x1b[2J\r\nb\u2028c\u202e"


def test_table_prints_markup_literally_and_truncates_no_id(capsys: pytest.CaptureFixture[str]) -> None:
    id_ = "x" * 64
    print_table(("id", "amount#"), [(f"[red]{id_}", 1), (None, True)])
    out = capsys.readouterr().out
    assert f"[red]{id_}" in out
    assert "yes" in out


@pytest.mark.parametrize("text", ["[/b]", "[red]x", ":smile:", "a\x1b[2Jb"])
def test_markup_in_table_titles_and_headers_is_printed_literally(
    capsys: pytest.CaptureFixture[str], text: str
) -> None:
    print_table((text, "a column that is wider than the title"), [(text, "")], title=text)
    assert capsys.readouterr().out.count(printable(text)) == 3


def test_csv_escapes_formulas_and_control_characters_but_not_numbers() -> None:
    row = ("=1+1", " @SUM(A1)", "-2", "\uff1d1", "\t=1", "a\r\n=b", "o-1", -250, None)
    _, written = csv.reader(as_csv_text(["c"] * len(row), [row]).splitlines())
    assert written == ["'=1+1", "' @SUM(A1)", "'-2", "'\uff1d1", r"\t=1", r"a\r\n=b", "o-1", "-250", ""]


@pytest.mark.parametrize(
    "text",
    ["山田\u3000花子", "\u0645\u06cc\u200c\u0631\u0648\u0645", "10\u202f000\xa0€", "👩\u200d👧"],
)
def test_the_spaces_and_joiners_of_ordinary_text_are_kept(text):
    assert printable(text) == text


def test_an_invisible_character_cannot_disguise_an_id_or_a_formula():
    assert printable("s\u200d-1\u200b") == r"s\u200d-1\u200b"
    assert as_csv_text(["a"], [["\u3000=1"], ["\u200c\uff1d1"]]).split()[1:] == ["'", "=1", "'\u200c\uff1d1"]


@pytest.mark.parametrize(
    ("text", "written"),
    [
        ("broken;=6*7;please refund", "broken;'=6*7;please refund"),
        ('a, "+1;;@b', "a,' \"+1;;'@b"),
        ("a;\u3000\uff1d1", "a;'\u3000\uff1d1"),
        ("1+1=2, a-b; c@d", "1+1=2, a-b; c@d"),
    ],
)
def test_csv_formula_after_a_separator_inside_a_cell_is_escaped(text, written):
    assert [*csv.reader(as_csv_text(["a"], [[text]]).splitlines())] == [["a"], [written]]


def test_csv_has_no_formula_whichever_separator_a_spreadsheet_splits_at():
    rows = [["".join(text)] for text in product('a=,;\t\n "', repeat=4)]
    written = as_csv_text(["a"], rows)
    assert "".join(csv_chunks(["a"], rows)) == written
    assert [part for part in re.split("[,;\t\n]", written) if part.lstrip(' "').startswith("=")] == []
