"""The rule for card orders, for every combination of small totals."""

import itertools

from ledger.card_totals import Totals, decide_position

AMOUNT = 5


def test_sellers_bear_the_larger_sum_and_every_cent_of_the_lines_has_one_place():
    for paid, declared, deducted, reimbursed in itertools.product(range(9), range(6), range(12), range(6)):
        if declared + reimbursed > AMOUNT:
            continue
        position = decide_position(Totals(AMOUNT, paid, declared, deducted, reimbursed))
        assert position.credited_minor - position.settled_minor + position.rest_minor == paid - deducted
        if paid < AMOUNT:
            assert (position.credited_minor, position.settled_minor) == (0, 0)
            continue
        back = max(0, deducted - (paid - AMOUNT))
        kept = position.credited_minor - declared - reimbursed
        assert kept == max(0, AMOUNT - reimbursed - max(declared, back))
        assert position.settled_minor == min(declared, back)
        assert position.surplus_minor == max(0, paid - AMOUNT - deducted)
        assert position.excess_minor == max(0, back + reimbursed - AMOUNT)


def test_a_cancelled_order_is_never_funded():
    position = decide_position(Totals(AMOUNT, AMOUNT, 0, 2, is_cancelled=True))
    assert (position.credited_minor, position.surplus_minor) == (0, 3)
