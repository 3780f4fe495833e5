"""The amounts of the pages about refunds: a refund's `fee`, a seller's charge, and a card return."""

import json
import re

import pytest

from holdfast_client import stripe_notice
from tests.integration.docs.recipe_support import Shop, minor, table
from tests.workflow_support.banks import SETTLED, ScriptedBank
from tests.workflow_support.cards import line
from tests.workflow_support.system import CHECKOUT

pytestmark = pytest.mark.usefixtures("audit_at_the_end")

CHARGE = "shops/charge-a-seller.md"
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


@pytest.mark.parametrize("row", table("A refund's fee", "reference/refunds.md"), ids=lambda row: row[0])
def test_refund_fee_and_chargeback_return_commission_as_the_table_states(new_shop, row):
    shop = new_shop()
    [refund] = shop.blocks("Name the commission", "json")
    order = shop.buy(TWO_RATES)
    shop.release(order)
    for step, returned in (row[:2], row[2:4]):
        fees = shop.balances()["fees"]
        if step == "the refund":
            shop.give_back(order, "refund.requested", refund)
        else:
            shop.settle(line("chargeback", order, -2_000))
        assert fees - shop.balances()["fees"] == minor(returned)
    assert shop.has("s-3") == minor(row[4])
    fees = shop.balances()["fees"]
    shop.settle(line("chargeback_reversal", order, 2_000))
    assert shop.balances()["fees"] - fees == 100


@pytest.mark.matrix(keep=3)
@pytest.mark.parametrize("is_released", [False, True])
@pytest.mark.parametrize("row", table("What a refund does", CHARGE), ids=lambda row: "-".join(row[:2]))
def test_refund_of_a_sale_with_a_seller_charge_matches_the_table(new_shop, row, is_released):
    amount, fee, seller_keeps, shop_keeps, label, uncollected = map(minor, row)
    [split] = re.findall(r'{"seller_id".*}', (CHECKOUT / "docs" / CHARGE).read_text())
    shop = new_shop()
    order = shop.buy({"amount": 10_000, "splits": [json.loads(split)]})
    if is_released:
        shop.release(order)
    if amount:
        part = {"seller_id": "s-1", "amount": amount} | ({"fee": fee} if fee else {})
        refund = {"refund_id": "r-1", "order_id": order["order_id"], "refunds": [part]}
        shop.give_back(order, "refund.requested", refund)
    shop.release(order)
    assert shop.outcome() == (10_000 - amount, seller_keeps, shop_keeps)
    commission = (10_000 - amount) // 10
    assert (label, uncollected) == (shop_keeps - commission, 400 - label)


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
