"""Which of a shop's accounts pay for a credit to a seller; see docs/shops/recipes.md."""

import itertools
from functools import partial

import pytest

from ledger.platform_balance import PlatformBalance
from workers.escrow.credits.decisions import CreditParts, decide_credit


def balance(*, fees=0, recovered=0, owed=0, charged_back=0, reserve=0):
    return PlatformBalance(
        fees, recovered, charged_back, owed, lost_minor=charged_back, reserve_minor=reserve
    )


@pytest.mark.parametrize(
    ("fees", "from_fees", "from_recovered"),
    [(80_00, 50_00, 0), (50_00, 50_00, 0), (20_00, 20_00, 30_00), (0, 0, 50_00), (-10_00, 0, 50_00)],
)
def test_seller_credit_is_paid_from_the_shops_fees_before_clawed_back_money(fees, from_fees, from_recovered):
    parts = decide_credit(50_00, balance(fees=fees, recovered=100_00), owed_minor=0)
    assert parts == CreditParts(from_fees, from_recovered, debt_minor=0)


@pytest.mark.parametrize(
    ("recovered", "charged_back", "from_fees", "from_recovered"),
    [
        (70_00, 0, 0, 30_00),
        (10_00, 0, 20_00, 10_00),
        (0, 0, 30_00, 0),
        # What was clawed back for a chargeback has gone to the bank.
        (30_00, 30_00, 30_00, 0),
        (30_00, 25_00, 25_00, 5_00),
    ],
)
def test_credit_forgiving_a_debt_is_paid_from_clawed_back_money_before_fees(
    recovered, charged_back, from_fees, from_recovered
):
    shop = balance(fees=100_00, recovered=recovered, charged_back=charged_back, owed=30_00)
    assert decide_credit(30_00, shop, owed_minor=30_00) == CreditParts(from_fees, from_recovered, 30_00)


def test_only_the_credit_beyond_the_sellers_debt_needs_payable_funds():
    shop = balance(fees=20_00, recovered=30_00, owed=30_00)
    assert decide_credit(50_00, shop, owed_minor=30_00) == CreditParts(20_00, 30_00, debt_minor=30_00)
    assert decide_credit(50_01, shop, owed_minor=30_00) is None


def test_shop_without_payable_funds_can_forgive_debt_but_not_pay_cash():
    shop = balance(recovered=30_00, owed=30_00, reserve=5_00)
    assert decide_credit(10_00, shop, owed_minor=30_00) == CreditParts(0, 10_00, debt_minor=10_00)
    assert decide_credit(30_01, shop, owed_minor=30_00) is None


def test_seller_credit_reduces_fees_recovered_money_and_debt():
    before = balance(fees=100_00, recovered=70_00, owed=35_00)
    after = balance(fees=80_00, recovered=40_00, owed=5_00)
    assert CreditParts(20_00, 30_00, debt_minor=30_00).deduct_from(before) == after


@pytest.mark.parametrize(
    ("shop", "seller_owes", "from_fees", "from_recovered"),
    [
        (balance(fees=10_00, recovered=20_00), 0, 0, 20_00),
        (balance(fees=10_00, recovered=70_00), 0, 0, 20_00),
        (balance(fees=10_00, recovered=12_00), 0, 8_00, 12_00),
        (balance(fees=10_00, recovered=50_00, charged_back=30_00, owed=5_00), 0, 5_00, 15_00),
        (balance(fees=30_00, recovered=20_00, owed=20_00), 0, 20_00, 0),
        (balance(fees=30_00, recovered=18_00, owed=9_00), 4_00, 7_00, 13_00),
        (balance(fees=-10_00, recovered=30_00), 0, 0, 20_00),
    ],
)
def test_operator_credit_is_paid_from_uncommitted_clawed_back_money_before_fees(
    shop, seller_owes, from_fees, from_recovered
):
    parts = decide_credit(20_00, shop, owed_minor=seller_owes, by_operators=True)
    assert parts == CreditParts(from_fees, from_recovered, seller_owes)


def test_moving_money_between_sellers_leaves_payable_fees_unchanged():
    for fees, recovered, owed, charged_back, moved in itertools.product(range(5), repeat=5):
        terms = {"fees": fees, "owed": owed, "charged_back": charged_back}
        before = balance(recovered=charged_back + recovered, **terms)
        clawed = balance(recovered=charged_back + recovered + moved, **terms)
        if before.left_minor >= 0:
            after = decide_credit(moved, clawed, owed_minor=0, by_operators=True).deduct_from(clawed)
            assert after.payable_minor("fees") == before.payable_minor("fees")


def credit_in_turn(shop, *amounts, by_operators):
    """Return the balance after crediting the shop's only debtor, or None if a credit is refused."""
    for amount in amounts:
        parts = decide_credit(amount, shop, owed_minor=shop.owed_minor, by_operators=by_operators)
        if parts is None:
            return None
        assert parts.fees_minor + parts.recovered_minor == amount
        shop = parts.deduct_from(shop)
    return shop


@pytest.mark.parametrize("by_operators", [False, True])
def test_a_credit_in_two_parts_has_the_same_effect_as_the_whole(by_operators):
    after_credits = partial(credit_in_turn, by_operators=by_operators)
    for fees, recovered, owed in itertools.product(range(-2, 5), range(5), range(4)):
        shop = balance(fees=fees, recovered=recovered, owed=owed)
        for first, second in itertools.product(range(1, 4), repeat=2):
            assert after_credits(shop, first, second) == after_credits(shop, first + second)
