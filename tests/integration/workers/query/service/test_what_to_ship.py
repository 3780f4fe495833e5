"""
`kept` in an order's status is each seller's amount that the buyer still pays for, and so may be shipped.

It is read with the query worker's rights. The cart is A 60.00 and B 40.00.
"""

import pytest

from tests.integration.workers.query.query_support import query_tools, send_query
from tests.workflow_support.cards import CardShop, line
from tests.workflow_support.events import an_event, dispute_opened, order_paid, refund_requested
from tests.workflow_support.shops import HandlerShop

CART = {"a": 6_000, "b": 4_000}
A = {"a": 6_000}


@pytest.fixture
def shop(harness):
    shop = CardShop(harness, fee_bps=1_000, refund_days=30)
    shop.deposit(100_000)
    return shop


@pytest.fixture
def kept(harness):
    tools = query_tools(harness)

    def ask(shop, order):
        status = send_query(harness, tools, shop.id, "order.status_requested", order_id=order["order_id"])
        return [hold["kept"] for hold in status.data["holds"]]

    return ask


@pytest.mark.parametrize("is_released", [False, True])
def test_disputed_sellers_part_does_not_ship_until_the_dispute_is_won(shop, kept, is_released):
    order = shop.order(splits=CART)
    shop.notify(order, "dp", "inquiry open", 6_000, shares=A)
    assert kept(shop, order) == [6_000, 4_000]
    shop.notify(order, "dp", "inquiry ended", 6_000, minute=1)
    shop.settle(line("payment", order))
    if is_released:
        shop.release(order)
    shop.notify(order, "dp", "dispute open", 6_000, minute=2)
    assert kept(shop, order) == [0, 4_000]
    shop.settle(line("chargeback", order, -6_000))
    assert kept(shop, order) == [0, 4_000]
    shop.notify(order, "dp", "dispute won", 6_000, minute=3)
    assert kept(shop, order) == [6_000, 4_000]
    shop.settle(line("chargeback_reversal", order, 6_000))
    assert kept(shop, order) == [6_000, 4_000]


def test_a_wholly_charged_back_order_ships_once_its_dispute_is_won(shop, kept):
    order = shop.order(splits=CART)
    shop.settle(line("payment", order))
    shop.settle(line("chargeback", order, -10_000))
    assert kept(shop, order) == [0, 0]
    shop.notify(order, "dp", "dispute won", 10_000)
    assert kept(shop, order) == [6_000, 4_000]


def test_refunds_before_funding_lower_the_amount_to_ship_once(shop, kept):
    order = shop.order_data(splits=CART)
    shop.notify(order, "re_1", "refund refunded", 1_000, shares={"b": 1_000})
    shop.harness.send_orders(order_paid(shop.id, order))
    assert kept(shop, order) == [6_000, 3_000]
    shop.harness.send_buyer_requests(refund_requested(shop.id, order, {"a": 2_000}))
    assert kept(shop, order) == [4_000, 3_000]
    shop.notify(order, "re_2", "refund refunded", 2_000)
    assert kept(shop, order) == [4_000, 3_000]
    cancelled = an_event(f"/shops/{shop.id}", "order.cancelled", {"order_id": order["order_id"]})
    shop.harness.send_buyer_requests(cancelled)
    assert kept(shop, order) == [0, 0]


def test_suspended_shops_unapplied_chargeback_notice_lowers_the_amount_to_ship(shop, kept):
    order = shop.order(splits=CART)
    shop.harness.execute("UPDATE shops SET state = 'suspended' WHERE shop_id = :id", id=shop.id)
    shop.notify(order, "dp", "dispute lost", 6_000, shares=A)
    assert kept(shop, order) == [0, 4_000]


def test_unapplied_card_refund_notice_never_raises_the_amount_to_ship(shop, kept):
    order = shop.order(splits=CART)
    shop.notify(order, "re", "refund refunded", 6_000, shares=A)
    shop.harness.execute("UPDATE shops SET state = 'suspended' WHERE shop_id = :id", id=shop.id)
    shop.notify(order, "re", "refund refunded", 6_001, shares={"b": 4_000}, minute=1)
    assert kept(shop, order) == [0, 0]
    shop.notify(order, "re", "refund failed", 6_000, minute=2)
    assert kept(shop, order) == [0, 4_000]


def test_chargeback_assigned_to_a_seller_lowers_the_amount_to_ship_only_once(shop, kept):
    order = shop.order(splits=CART)
    shop.settle(line("payment", order))
    shop.notify(order, "dp_1", "dispute lost", 2_000)
    shop.assign(order, "dp_1", {"a": 2_000})
    assert kept(shop, order) == [4_000, 4_000]
    shop.notify(order, "dp_2", "dispute ended", 4_000, shares={"b": 4_000})
    shop.settle(line("chargeback", order, -6_000))
    assert kept(shop, order) == [4_000, 0]


def test_resolved_dispute_and_another_sellers_card_refund_both_reduce_what_ships(shop, kept):
    order = shop.order(splits=CART)
    shop.harness.send_buyer_requests(dispute_opened(shop.id, order, dispute_id="d-1", seller_ids=["a"]))
    resolution = {"dispute_id": "d-1", "refunds": [{"seller_id": "a", "amount": 1_000}]}
    shop.harness.send_buyer_requests(an_event(f"/shops/{shop.id}", "dispute.resolved", resolution))
    shop.notify(order, "re", "refund refunded", 4_000, shares={"b": 4_000})
    assert kept(shop, order) == [5_000, 0]


def test_disputed_part_does_not_ship_and_the_other_part_stays_lowered_by_a_card_refund(shop, kept):
    order = shop.order(splits=CART)
    shop.notify(order, "re", "refund refunded", 5_000, shares={"a": 3_000, "b": 2_000})
    assert kept(shop, order) == [3_000, 2_000]
    shop.harness.send_buyer_requests(dispute_opened(shop.id, order, dispute_id="d-1", seller_ids=["b"]))
    assert kept(shop, order) == [3_000, 0]


def test_chargeback_without_a_notice_lowers_the_amount_to_ship(shop, kept):
    order = shop.order(splits=CART)
    shop.settle(line("payment", order))
    shop.settle(line("chargeback", order, -1_000))
    assert kept(shop, order) == [5_000, 3_000]
    shop.assign(order, "dp_1", {"a": 1_000})
    assert kept(shop, order) == [5_000, 4_000]
    shop.release(order)
    shop.settle(line("chargeback", order, -4_000))
    assert kept(shop, order) == [1_000, 0]


def test_transfer_order_ships_only_while_paid_and_undisputed(harness, kept):
    shop = HandlerShop(harness, fee_bps=1_000)
    harness.execute("UPDATE shops SET refund_days = 30 WHERE shop_id = :id", id=shop.id)
    order = shop.order(splits=CART)
    disputed = shop.order(splits=CART)
    assert kept(shop, order) == [0, 0]
    for paid_order in (order, disputed):
        shop.entry(10_000, paid_order["bank_reference"])
    harness.send_buyer_requests(dispute_opened(shop.id, disputed, dispute_id="d-1", seller_ids=["a"]))
    assert kept(shop, order) == [6_000, 4_000]
    assert kept(shop, disputed) == [0, 4_000]
    harness.send_buyer_requests(refund_requested(shop.id, order, {"a": 2_000}))
    shop.release(order)
    harness.send_buyer_requests(refund_requested(shop.id, order, {"b": 4_000}))
    assert kept(shop, order) == [4_000, 0]
