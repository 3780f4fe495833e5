"""The rule for card orders, for every combination of small totals."""

import itertools

from ledger.card_totals import Share, Totals, decide_position, divide_chargeback

AMOUNT = 5


def test_sellers_bear_the_larger_sum_and_every_cent_of_the_lines_has_one_place():
    for paid, declared, deducted, reimbursed in itertools.product(range(9), range(6), range(12), range(6)):
        if declared + reimbursed > AMOUNT:
            continue
        position = decide_position(Totals(AMOUNT, paid, declared, deducted, reimbursed))
        assert position.credited_minor - position.settled_minor + position.rest_minor == paid - deducted
        if not paid or paid + declared < AMOUNT:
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


def test_a_seller_whom_no_share_names_bears_only_what_exceeds_all_shares():
    for declared, deducted, standing, withdrawn in itertools.product(range(7), range(20), range(9), range(4)):
        rooms = {"a": 6 - declared, "b": 4}
        totals = Totals(10, 10, declared, deducted, shares=(Share("a", rooms["a"], standing, withdrawn),))
        position, loss = decide_position(totals), max(0, deducted - declared)
        borne = divide_chargeback(totals, position, rooms)
        assert borne["a"] + borne["b"] + position.excess_minor == loss
        assert min(loss, standing + withdrawn, rooms["a"]) <= borne["a"] <= rooms["a"]
        assert borne["b"] <= min(4, max(0, loss - standing - withdrawn))
        assert position.excess_minor <= max(0, loss - rooms["a"])
