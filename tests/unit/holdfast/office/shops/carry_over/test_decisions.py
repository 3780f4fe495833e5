"""Which ids in a list of balances get a warning."""

import pytest

from holdfast.office.shops.carry_over.decisions import find_doubts


def doubts(*listed, known=()):
    return find_doubts(dict.fromkeys(listed, 100), known={*known}, similar={*known})


@pytest.mark.parametrize(
    ("cause", "ids"),
    [
        ("formatted number", ["1001.0", "1001,00", "1,001", "12 345.00", "1.20E-05"]),
        ("rounded", ["1234567890123450000"]),
        ("date", ["01-Mar", "Mar-01", "01. Mrz", "1-Mar-26", "3/1/2026", "01.03.26", "2026-03-01 00:00:00"]),
        ("error", ["#N/A", "#NV", "#REF!", "#DIV/0!", "#NAME?", "####", "Err:502", "nan", "NULL"]),
        ("mark for text", ["'0123"]),
        ("total row", ["Total", "Grand Total", "SUMME:"]),
    ],
)
def test_id_mangled_by_a_spreadsheet_is_flagged_unless_already_known(cause, ids):
    assert [id_ for id_, found in doubts(*ids).items() if cause in found] == ids
    assert doubts(*ids, known=ids) == {}


def test_ordinary_ids_are_not_flagged():
    assert doubts("s-1", "1001", "0123", "0", "#1001", "12e5", "maria-01", "total-care", "2026-0001") == {}


@pytest.mark.parametrize(
    ("listed", "known", "doubtful"),
    [
        (["123", "124"], ["0123"], ["123"]),
        (["00123"], ["123"], ["00123"]),
        (["0"], ["000"], ["0"]),
        (["123"], ["0123", "123"], []),
        (["123", "0123"], ["0123"], ["123"]),
        (["a1"], ["0a1"], []),
    ],
)
def test_id_differing_from_a_known_one_by_leading_zeros_is_flagged(listed, known, doubtful):
    assert [*doubts(*listed, known=known)] == doubtful


@pytest.mark.parametrize(("others", "doubtful"), [("abcd", []), ("abcde", ["everyone"])])
def test_row_equal_to_the_sum_of_five_others_is_flagged_as_total(others, doubtful):
    amounts = dict.fromkeys(others, 100) | {"everyone": 100 * len(others)}
    assert [*find_doubts(amounts, known=set(), similar=set())] == doubtful


def test_id_that_lost_its_leading_zero_since_an_earlier_import_is_flagged():
    assert [*find_doubts({"123": 1, "0124": 2}, known=set(), similar={"0123", "0124"})] == ["123"]
