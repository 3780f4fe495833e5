"""The tips, deposits and exchanges of docs/shops/recipes.md, on a clock that the test steps."""

import pytest

from tests.integration.docs.recipe_support import METHODS, Shop
from tests.integration.workers.escrow.lifecycle_support import change_terms, clock, engine, passes
from tests.workflow_support.banks import SETTLED, ScriptedBank
from tests.workflow_support.harness import DAY_SECONDS as DAY

__all__ = ["clock", "engine"]


@pytest.fixture
def method():
    return "card"


@pytest.fixture
def shop(make_harness, method):
    shop = Shop(make_harness(ScriptedBank(submit=[SETTLED])), method)
    change_terms(shop.harness, shop.id, period_starts="delivery")
    return shop


def deliver(shop, *orders):
    for order in orders:
        assert shop.send("order.delivered", {"order_id": order["order_id"]}) is None


def earned_after(shop, clock, days):
    passes(shop.harness, clock, days * DAY)
    return shop.has("s-1")


@METHODS
def test_tip_reaches_the_seller_without_commission(shop, clock):
    tip, delivery = shop.blocks("A tip or an extra payment", "json")
    deliver(shop, shop.buy({"amount": 4_000}))
    shop.buy(tip)
    assert shop.send("order.delivered", delivery) is None
    assert earned_after(shop, clock, 3) == 4_100
    assert shop.outcome() == (4_500, 4_100, 400)


@METHODS
def test_security_deposit_stays_held_until_the_rental_ends(shop, clock):
    order, refund, delivery = shop.blocks("A deposit", "json")
    deliver(shop, shop.buy({"amount": 10_000}))
    deposit = shop.buy(order)
    assert earned_after(shop, clock, 90) == 9_000
    shop.give_back(deposit, "refund.requested", refund)
    assert shop.send("order.delivered", delivery) is None
    assert earned_after(shop, clock, 3) == 12_000
    assert shop.outcome() == (13_000, 12_000, 1_000)


def test_dispute_holds_a_deposit_that_would_be_released_without_a_delivery(shop, clock):
    change_terms(shop.harness, shop.id, release_undelivered=True)
    order, refund, _ = shop.blocks("A deposit", "json")
    deposit = shop.buy(order)
    opening = {"dispute_id": "deposit-4", "order_id": order["order_id"], "reason": "security deposit"}
    assert shop.send("dispute.opened", opening) is None
    assert earned_after(shop, clock, 90) == 0
    shop.give_back(deposit, "dispute.resolved", {"dispute_id": "deposit-4", "refunds": refund["refunds"]})
    assert shop.outcome() == (3_000, 3_000, 0)


def test_down_payment_is_released_before_the_final_payment(shop, clock):
    deliver(shop, shop.buy({"amount": 15_000}))
    assert earned_after(shop, clock, 3) == 13_500
    deliver(shop, shop.buy({"amount": 35_000}))
    assert earned_after(shop, clock, 3) == 45_000
    assert shop.outcome() == (50_000, 45_000, 5_000)


@METHODS
@pytest.mark.matrix(keep=3)
@pytest.mark.parametrize(
    ("price", "refund", "further", "seller_gets"),
    [(6_000, 0, 0, 5_400), (4_500, 1_500, 0, 4_050), (7_000, 0, 1_000, 6_300)],
)
def test_exchange_pays_the_seller_for_the_replacements_price(
    shop, clock, *, price, refund, further, seller_gets
):
    [opening] = shop.blocks("An exchange", "json")
    order = shop.buy({"order_id": opening["order_id"], "amount": 6_000})
    deliver(shop, order)
    assert shop.send("dispute.opened", opening) is None
    assert earned_after(shop, clock, 10) == 0
    if further:
        deliver(shop, shop.buy({"amount": further}))
    parts = [{"seller_id": "s-1", "amount": refund}] if refund else []
    shop.give_back(order, "dispute.resolved", {"dispute_id": opening["dispute_id"], "refunds": parts})
    assert earned_after(shop, clock, 3) == seller_gets
    assert shop.outcome() == (price, seller_gets, price - seller_gets)
