"""A refund goes back to the order's payers, and no payer gets more than they paid."""

from collections import Counter
from itertools import product
from uuid import UUID

import pytest

from workers.payout.refunds.decisions import Returnable, plan_returns, take_in_order

FIRST, SECOND, THIRD = CREDITS = [UUID(int=n) for n in (3, 1, 2)]


def returns(amount, *left):
    return plan_returns(amount, map(Returnable, CREDITS, left, strict=False))


@pytest.mark.parametrize(
    ("refund", "transfers"),
    [
        (0, []),
        (1, [(FIRST, 1)]),
        (60_00, [(FIRST, 60_00)]),
        (60_01, [(FIRST, 60_00), (SECOND, 1)]),
        (95_00, [(FIRST, 60_00), (SECOND, 30_00), (THIRD, 5_00)]),
        (100_00, [(FIRST, 60_00), (SECOND, 30_00), (THIRD, 10_00)]),
        (100_01, [(FIRST, 60_00), (SECOND, 30_00), (THIRD, 10_00)]),
    ],
)
def test_refund_is_split_over_bank_credits_in_sequence_up_to_each_amount(refund, transfers):
    assert returns(refund, 60_00, 30_00, 10_00) == transfers


def test_a_credit_that_was_returned_in_full_gets_no_empty_transfer():
    assert returns(20_00, 0, 30_00) == [(SECOND, 20_00)]


def test_two_refunds_pay_each_payer_the_same_as_one_combined_refund():
    paid = {FIRST: 3, SECOND: 1, THIRD: 4}
    for first, other in product(range(10), repeat=2):
        received = Counter(dict(returns(first, *paid.values())))
        received.update(dict(returns(other, *(paid[credit] - received[credit] for credit in paid))))
        assert received == dict(returns(first + other, *paid.values()))


@pytest.mark.parametrize(
    ("amount", "taken"),
    [
        (0, [0, 0, 0]),
        (20_00, [20_00, 0, 0]),
        (70_00, [70_00, 0, 0]),
        (70_01, [70_00, 0, 1]),
        (100_00, [70_00, 0, 30_00]),
        (120_00, [70_00, 0, 30_00]),
    ],
)
def test_amount_taken_from_several_balances_empties_each_before_using_the_next(amount, taken):
    assert take_in_order(amount, [70_00, 0, 30_00]) == taken


def test_amounts_taken_from_several_balances_add_up_and_none_exceeds_its_balance():
    for parts in product(range(4), repeat=3):
        for amount in range(sum(parts) + 1):
            taken = take_in_order(amount, parts)
            assert sum(taken) == amount
            assert all(0 <= share <= part for share, part in zip(taken, parts, strict=True))
