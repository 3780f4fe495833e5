"""The pre-order of docs/shops/recipes.md, on a clock that the test steps."""

from datetime import UTC, datetime

import pytest

from tests.integration.docs.recipe_support import METHODS, Shop
from tests.integration.workers.escrow.lifecycle_support import change_terms, clock, engine, passes
from tests.workflow_support.banks import SETTLED, ScriptedBank
from tests.workflow_support.harness import DAY_SECONDS as DAY

__all__ = ["clock", "engine"]


@pytest.fixture
def shop(make_harness, method, clock, holdfast, topology):
    """Return the shop, with a period of three days, 92 days before the page's `deliver_by`."""
    clock.set(datetime(2027, 3, 1, tzinfo=UTC))
    shop = Shop(make_harness(ScriptedBank(submit=[SETTLED])), method)
    change_terms(shop.harness, shop.id, period_starts="delivery")
    assert shop.run(holdfast, "A pre-order").exit_code == 0
    return shop


def withdrawable_after(shop, clock, days):
    passes(shop.harness, clock, days * DAY)
    return shop.has("s-1")


@METHODS
@pytest.mark.matrix(keep=2)
@pytest.mark.parametrize("is_returned", [False, True])
def test_pre_order_buyer_has_the_whole_protection_period_after_delivery(shop, clock, is_returned):
    [postponement] = shop.blocks("A pre-order", "json")
    order = shop.buy({"order_id": "o-2", "amount": 50_000})
    assert shop.send("order.postponed", postponement) is None
    assert withdrawable_after(shop, clock, 90) == 0
    assert shop.send("order.delivered", {"order_id": "o-2"}) is None
    assert withdrawable_after(shop, clock, 2) == 0
    if is_returned:
        shop.refund(order, 50_000)
    passes(shop.harness, clock, DAY)
    assert shop.outcome() == ((0, 0, 0) if is_returned else (50_000, 45_000, 5_000))


@pytest.mark.parametrize("method", ["card"])
def test_the_other_sellers_of_a_cart_are_paid_as_usual(shop, clock):
    [postponement] = shop.blocks("A pre-order", "json")
    splits = [{"seller_id": "s-1", "amount": 50_000}, {"seller_id": "s-2", "amount": 2_000}]
    shop.buy({"order_id": "o-2", "amount": 52_000, "splits": splits})
    assert shop.send("order.postponed", postponement | {"seller_ids": ["s-1"]}) is None
    assert shop.send("order.delivered", {"order_id": "o-2", "seller_ids": ["s-2"]}) is None
    assert withdrawable_after(shop, clock, 3) == 0
    assert shop.has("s-2") == 1_800
    assert withdrawable_after(shop, clock, 100) == 0
