"""The amounts of the pages about refunds: a refund's `fee`, and a card return."""

import pytest

from holdfast_client import stripe_notice
from tests.integration.docs.recipe_support import Shop
from tests.workflow_support.banks import SETTLED, ScriptedBank
from tests.workflow_support.cards import line

pytestmark = pytest.mark.usefixtures("audit_at_the_end")

TWO_RATES = {
    "order_id": "o-7",
    "amount": 10_000,
    "splits": [{"seller_id": "s-3", "amount": 10_000, "fee": 1_250}],
}


@pytest.fixture
def new_shop(make_harness):
    harness = make_harness(ScriptedBank(submit=[SETTLED]))
    return lambda **terms: Shop(harness, "card", page="shops/refunds.md", **terms)


@pytest.mark.parametrize(("has_fee", "seller_keeps"), [(True, 4_750), (False, 4_375)])
def test_refunds_explicit_fee_overrides_the_orders_average_commission_rate(new_shop, has_fee, seller_keeps):
    shop = new_shop()
    [refund] = shop.blocks("Name the commission", "json")
    if not has_fee:
        del refund["refunds"][0]["fee"]
    order = shop.buy(TWO_RATES)
    shop.give_back(order, "refund.requested", refund)
    shop.release(order)
    assert shop.outcome("s-3") == (5_000, seller_keeps, 5_000 - seller_keeps)


@pytest.mark.parametrize(
    "commission_returned",
    [{"refund": 1_000, "chargeback": 100}, {"chargeback": 250, "refund": 850}],
    ids=["refund first", "chargeback first"],
)
def test_seller_keeps_the_same_whether_a_refund_with_a_fee_or_a_chargeback_comes_first(
    new_shop, commission_returned
):
    shop = new_shop()
    [refund] = shop.blocks("Name the commission", "json")
    order = shop.buy(TWO_RATES)
    shop.release(order)
    for step, returned_minor in commission_returned.items():
        fees = shop.balances()["fees"]
        if step == "refund":
            shop.give_back(order, "refund.requested", refund)
        else:
            shop.settle(line("chargeback", order, -2_000))
        assert fees - shop.balances()["fees"] == returned_minor
    assert shop.has("s-3") == 2_850
    fees = shop.balances()["fees"]
    shop.settle(line("chargeback_reversal", order, 2_000))
    assert shop.balances()["fees"] - fees == 100


@pytest.mark.parametrize(
    ("is_released", "refund_days", "rejection"),
    [(False, 0, None), (True, 14, None), (True, 0, "not_refundable")],
)
def test_seller_bears_a_card_refund_once_even_if_its_request_is_rejected(
    new_shop, is_released, refund_days, rejection
):
    """The test follows step 4 of docs/shops/cards.md."""
    shop = new_shop(refund_days=refund_days)
    splits = [{"seller_id": "s-1", "amount": 10_000}, {"seller_id": "s-2", "amount": 4_000}]
    order = shop.buy({"amount": 14_000, "splits": splits})
    if is_released:
        shop.release(order)
    parts = [{"seller_id": "s-1", "amount": 3_000}]
    request = {"refund_id": "r-1", "order_id": order["order_id"], "refunds": parts}
    assert shop.send("refund.requested", request) == rejection

    refund = {"id": "re_1", "status": "succeeded", "amount": 3_000, "currency": "eur"}
    refund["payment_intent"] = order["provider_reference"]
    webhook = {"type": "refund.created", "created": 1_767_600_000, "data": {"object": refund}}
    notice = stripe_notice(webhook, provider=shop.provider)
    assert shop.send("notice.reported", notice) is None
    if rejection:
        assert shop.send("notice.reported", notice | {"shares": parts}) is None
    shop.settle(line("refund", order, -3_000))
    shop.release(order)
    assert shop.has("s-1") == 6_300
    assert shop.has("s-2") == 3_600
    assert shop.balances()["fees"] == 1_100
