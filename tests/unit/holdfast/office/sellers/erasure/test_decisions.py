"""A seller is erased only when no money can still need their password or accounts."""

import pytest

from accounting.journal.balances import SellerBalance
from holdfast.office.sellers.erasure.decisions import OpenBusiness, find_obstacles


def balance(currency, **amounts):
    empty = {"held": 0, "available": 0, "in_payout": 0, "paid_out": 0, "owed": 0}
    return SellerBalance("s-1", currency, **(empty | amounts))


def obstacles(*balances, unfinished_payouts=0, is_frozen=False, is_recovering=False):
    return find_obstacles(OpenBusiness(balances, unfinished_payouts, is_frozen, is_recovering))


def test_seller_who_never_sold_or_was_fully_paid_can_be_erased():
    assert obstacles() == []
    assert obstacles(balance("EUR", paid_out=900_00)) == []


@pytest.mark.parametrize(
    ("account", "obstacle"),
    [
        ("available", "0.01 EUR is available"),
        ("held", "0.01 EUR is held for open orders"),
        ("in_payout", "0.01 EUR is being paid out"),
        ("owed", "0.01 EUR is owed by the seller"),
    ],
)
def test_balance_of_one_cent_prevents_an_erasure(account, obstacle):
    assert obstacles(balance("EUR", **{account: 1})) == [obstacle]


@pytest.mark.parametrize(
    ("facts", "text"),
    [
        ({"unfinished_payouts": 1}, "unfinished payouts: 1"),
        ({"is_frozen": True}, "frozen"),
        ({"is_recovering": True}, "holdfast recover report"),
    ],
)
def test_unfinished_payout_freeze_or_recovery_prevents_erasure_even_without_a_balance(facts, text):
    [obstacle] = obstacles(**facts)
    assert text in obstacle


def test_all_obstacles_are_listed_and_a_debt_does_not_offset_held_money():
    found = obstacles(balance("EUR", held=30_00, owed=30_00), balance("JPY", available=500), is_frozen=True)
    assert found == [
        "30.00 EUR is held for open orders",
        "30.00 EUR is owed by the seller",
        "500 JPY is available",
        "the seller is frozen",
    ]
