"""Operators unblock a card order as the runbook describes, when neither the shop nor its provider answers."""

import pytest

from holdfast.office.cards.commands import MatchSettlement
from holdfast.office.shops.remaining_store import find_remaining
from tests.workflow_support.cards import CardShop, line


@pytest.fixture
def shop(harness):
    return CardShop(harness)


def remaining(shop):
    with shop.harness.engine.connect() as connection:
        return {row["what"]: row["amount"] for row in find_remaining(connection, shop.id)}


def pays_and_matches(shop, settlement, amount):
    debit = shop.entry(-amount, "paid by operators", kind="other")
    shop.command(
        MatchSettlement(name=shop.provider, settlement=settlement, line=debit, why="the shop is gone")
    )


def test_a_buyers_surplus_is_listed_until_operators_have_repaid_it(shop):
    order = shop.order()
    shop.settle(line("payment", order, 6_000), line("payment", order, 5_000))
    assert remaining(shop) == {"held": 10_000, "surplus": 1_000}
    pays_and_matches(shop, shop.report(line("refund", order, -1_000)), 1_000)
    assert shop.balances() == {"bank_cash": -10_000, "held": 10_000}
    assert remaining(shop) == {"held": 10_000}


def test_operators_unblock_an_order_whose_chargeback_is_never_collected(shop):
    shop.settle(line("payment", order := shop.order()))
    settlement = shop.report(line("chargeback", order, -4_000))
    assert shop.why(order) == "bank_debit"
    pays_and_matches(shop, settlement, 4_000)
    shop.release(order)
    assert remaining(shop) == {"available": 6_000}


def test_settlement_that_the_provider_never_pays_is_paid_from_a_deposit(shop):
    settlement = shop.report(line("payment", order := shop.order(), fee=200))
    shop.deposit(10_000)
    shop.command(MatchSettlement(name=shop.provider, settlement=settlement, from_shop=True, why="never paid"))
    shop.release(order)
    assert remaining(shop) == {"available": 10_000}
