"""Money does not leave ahead of a notice that reached the broker earlier, whatever delays that notice."""

import pytest

from holdfast.office.cards.loss_commands import DismissLoss
from infra.rabbitmq.topology import ESCROW_DISPUTE
from tests.workflow_support.cards import CardShop, line, notice_reported
from tests.workflow_support.events import order_paid
from workers.ordering.handlers import record_failure
from workers.ordering.store import block_referenced_orders, delete_processed_events
from workers.payment.orders.handlers import receive_orders

CART = {"a": 6_000, "b": 4_000}


@pytest.fixture
def shop(harness):
    return CardShop(harness)


def open_dispute(shop, order):
    return notice_reported(shop.id, order, "dp_1", "dispute open", 6_000, shares={"a": 6_000})


def fail(harness, event):
    """Record the event as failed, as a failed attempt or a dead letter does."""
    with harness.engine.begin() as connection:
        record_failure(connection, [event])


def retry(harness, event):
    with harness.backlog(ESCROW_DISPUTE):
        harness.send_buyer_requests(event)
        with harness.engine.begin() as connection:
            delete_processed_events(connection)


def test_dispute_notice_still_queued_at_the_due_time_freezes_the_hold(harness, shop):
    order = shop.order(splits=CART)
    shop.settle(line("payment", order))
    with harness.backlog(ESCROW_DISPUTE):
        shop.release(order)
        harness.send_buyer_requests(open_dispute(shop, order))
    assert [shop.has(seller) for seller in CART] == [0, 4_000]


@pytest.mark.parametrize("precedes_its_order", [False, True])
def test_unprocessed_failed_dispute_notice_blocks_only_its_own_orders_release(
    harness, shop, precedes_its_order
):
    order = shop.order_data(splits=CART)
    other = shop.order(splits={"c": 100})
    notice = open_dispute(shop, order)
    if precedes_its_order:
        fail(harness, notice)
    harness.send_orders(order_paid(shop.id, order))
    if precedes_its_order:
        # The relay does this before it advances a watermark.
        with harness.engine.begin() as connection:
            block_referenced_orders(connection)
    else:
        fail(harness, notice)
    shop.settle(line("payment", order), line("payment", other))
    shop.release(order, other)
    assert [shop.has(seller) for seller in "abc"] == [0, 0, 100]
    retry(harness, notice)
    assert [shop.has(seller) for seller in "abc"] == [0, 4_000, 100]


def test_another_shops_failed_dispute_notice_does_not_block_an_orders_release(harness, shop):
    order = shop.order(splits=CART)
    shop.settle(line("payment", order))
    fail(harness, foreign := open_dispute(CardShop(harness), order))
    with harness.engine.begin() as connection:
        block_referenced_orders(connection)
    shop.release(order)
    assert [shop.has(seller) for seller in CART] == [6_000, 4_000]
    retry(harness, foreign)


def test_dispute_notice_sent_before_its_order_blocks_release_despite_late_processing(harness, shop):
    order = shop.order_data(splits=CART)
    harness.send_buyer_requests(open_dispute(shop, order))
    receive_orders(harness.transactions, [order_paid(shop.id, order)])
    hold_funds, harness.commands = harness.commands, []
    harness.handle(*hold_funds)
    # Another consumer has them, or they wait for a retry.
    late, harness.commands = harness.commands, []
    shop.settle(line("payment", order))
    shop.release(order)
    assert shop.has("a") == 0
    harness.commands += late
    harness.run()
    harness.fire_timers()
    assert [shop.has(seller) for seller in CART] == [0, 4_000]


@pytest.mark.parametrize("has_failed", [False, True])
def test_withdrawal_is_not_paid_before_pending_dispute_notice_charging_its_seller(harness, shop, has_failed):
    order = shop.order(splits=CART)
    shop.settle(line("payment", order))
    shop.release(order)
    shop.settle(line("chargeback", order, -4_000))
    shop.command(DismissLoss(shop=shop.id, order=order["order_id"], why="the shop does not know"))
    shop.enrol("b")
    assert shop.has("b") == 2_400
    notice = notice_reported(shop.id, order, "dp_1", "dispute lost", 4_000, shares={"b": 4_000})
    if has_failed:
        fail(harness, notice)
        shop.pay_out("b", 2_400)
        retry(harness, notice)
    else:
        with harness.backlog(ESCROW_DISPUTE):
            shop.pay_out("b", 2_400)
            harness.send_buyer_requests(notice)
    harness.fire_timers()
    assert harness.bank.submitted == []
    assert [shop.has(seller) for seller in CART] == [6_000, 0]
