"""The rules for a payment file of which the signer has left out some payments."""

from itertools import combinations, product

import pytest

from banks.iso20022.payments.left_out import choose_by_amount, may_be_another_choice, pair_debits

PAYMENTS = {"p-20": 2_000, "p-40": 4_000}


@pytest.mark.parametrize(
    ("debits", "pairs"),
    [
        ({"d": 6_000}, {"d": ["p-20", "p-40"]}),
        ({"d-1": 4_000, "d-2": 2_000}, {"d-1": ["p-40"], "d-2": ["p-20"]}),
        ({"d": 5_999}, None),
        ({"d": 4_000}, None),
        ({"d-1": 3_000, "d-2": 3_000}, None),
        ({"d-1": 6_000, "d-2": 6_000}, None),
        ({"d-1": 4_000, "d-2": 2_000, "d-3": 2_000}, None),
        ({}, None),
    ],
)
def test_debits_must_pay_exactly_the_payments(debits, pairs):
    assert pair_debits(PAYMENTS, debits) == pairs


def test_debits_of_other_amounts_are_not_chosen():
    assert choose_by_amount(PAYMENTS, {"all": 6_000, "one": 2_000, "fee": 5}) == {"all": 6_000}
    assert choose_by_amount(PAYMENTS, {"one": 2_000, "fee": 5}) == {"one": 2_000}


def test_another_choice_is_found_exactly_if_there_is_one():
    for amounts in product((1, 2, 3, 7), repeat=4):
        choices = [choice for size in range(5) for choice in combinations(range(4), size)]
        sums = [sum(amounts[position] for position in choice) for choice in choices]
        for choice, left_out_minor in zip(choices, sums, strict=True):
            left_out = [amounts[position] for position in choice]
            paid = [amount for position, amount in enumerate(amounts) if position not in choice]
            assert may_be_another_choice(left_out, paid) == (sums.count(left_out_minor) > 1)


def test_too_many_choices_to_try_count_as_ambiguous():
    assert may_be_another_choice([2**40 + 1], [2**power for power in range(1, 42)])
