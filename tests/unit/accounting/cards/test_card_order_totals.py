"""Settlement lines add up to a card order's totals, by kind and net of reversals."""

from itertools import permutations

from accounting.cards.orders import add_lines
from ledger.cards.totals import Totals

UNPAID = Totals(amount_minor=100_00, paid_minor=0, declared_minor=0, deducted_minor=0)
LINES = [
    ("payment", 100_00),
    ("capture_reversal", -10_00),
    ("refund", -20_00),
    ("refund_reversal", 5_00),
    ("chargeback", -30_00),
    ("chargeback_reversal", 12_00),
]


def test_lines_are_summed_by_kind():
    totals = add_lines(UNPAID, LINES)
    assert totals.paid_minor == 90_00
    assert totals.deducted_minor == 33_00
    assert totals.charged_back_minor == 18_00
    assert totals.reversed_minor == 12_00
    assert totals.refund_reversed_minor == 5_00


def test_order_and_division_into_reports_do_not_matter():
    whole = add_lines(UNPAID, LINES)
    for lines in permutations(LINES):
        assert add_lines(add_lines(UNPAID, lines[:2]), lines[2:]) == whole
