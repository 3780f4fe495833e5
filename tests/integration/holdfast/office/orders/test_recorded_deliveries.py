"""Two operators can record the deliveries that a shop does not report."""

import pytest

from accounting.errors import BadUsage, CommandFailed
from holdfast.office.orders.delivery_commands import MAX_ORDERS, RecordDeliveries
from holdfast.office.shops.commands import CloseShop
from tests.integration.workers.escrow.disputes.dispute_support import (
    SELLER,
    disputed,
    held_order,
    types,
)
from tests.integration.workers.escrow.lifecycle_support import (
    a_shop,
    available,
    clock,
    engine,
    noticed_by,
    passes,
    timeline,
)
from tests.workflow_support.commands import execute
from tests.workflow_support.events import order_delivered, refund_requested
from tests.workflow_support.harness import DAY_SECONDS as DAY

__all__ = ["clock", "engine"]


@pytest.fixture
def shop(harness):
    """Its period of 3 days starts at delivery."""
    return a_shop(harness, period_starts="delivery")


def recording(shop, *orders, **options):
    return RecordDeliveries(
        shop=shop, order=[order["order_id"] for order in orders], why="tracked", **options
    )


def record(harness, shop, *orders, **options):
    result = execute(harness, recording(shop, *orders, **options))
    harness.run()
    return result


def count_scheduled(harness, shop):
    return harness.value("SELECT count(*) FROM events WHERE (shop_id, type) = (:s, 'hold.scheduled')", s=shop)


@pytest.mark.parametrize("state", ["active", "closed", "suspended"])
def test_sellers_are_paid_a_full_period_after_the_recorded_deliveries(harness, clock, shop, state):
    first, second, _never_sent = (held_order(harness, shop) for _ in range(3))
    if state == "closed":
        execute(harness, CloseShop(shop=shop, why="gone"))
    if state == "suspended":
        harness.execute("UPDATE shops SET state = 'suspended' WHERE shop_id = :shop", shop=shop)
    passes(harness, clock, 50 * DAY)

    record(harness, shop, first, second)
    assert count_scheduled(harness, shop) == 2
    passes(harness, clock, 3 * DAY - 1)
    assert available(harness, shop) == 0
    passes(harness, clock, 1)
    assert available(harness, shop) == 20_000
    passes(harness, clock, 100 * DAY)
    assert available(harness, shop) == 20_000
    assert noticed_by(harness, "SELECT") == set()


def test_buyer_can_still_dispute_a_recorded_delivery(harness, clock, shop):
    order = held_order(harness, shop)
    passes(harness, clock, 50 * DAY)
    record(harness, shop, order)
    passes(harness, clock, 3 * DAY - 1)
    disputed(harness, shop, order)
    passes(harness, clock, 10 * DAY)
    assert available(harness, shop) == 0


def test_one_sellers_delivery_leaves_the_other_held(harness, clock, shop):
    cart = held_order(harness, shop, splits={SELLER: 6_000, "s-2": 4_000})
    record(harness, shop, cart, seller="s-2")
    passes(harness, clock, 100 * DAY)
    assert available(harness, shop) == 0
    assert available(harness, shop, "s-2") == 4_000
    steps = timeline(harness, shop, cart)
    assert {"delivered by s-2", "emitted hold.scheduled"} <= set(steps)
    assert [step for step in steps if "delivery recorded" in step.replace("_", " ")]


@pytest.mark.parametrize("first", ["shop", "operators"])
def test_only_the_first_delivery_counts_whoever_reports_it(harness, clock, shop, first):
    order = held_order(harness, shop)
    if first == "shop":
        harness.send_buyer_requests(order_delivered(shop, order))
    else:
        record(harness, shop, order)
    passes(harness, clock, 2 * DAY)

    assert record(harness, shop, order).data["skipped"] == [order["order_id"]]
    assert set(types(harness.send_buyer_requests(order_delivered(shop, order)))) == {"hold.scheduled"}
    passes(harness, clock, DAY)
    assert available(harness, shop) == 10_000
    assert noticed_by(harness, "SELECT") == set()


def test_refunded_order_is_skipped_with_a_warning(harness, shop):
    refunded = held_order(harness, shop)
    kept = held_order(harness, shop)
    harness.send_buyer_requests(refund_requested(shop, refunded, {SELLER: 10_000}))
    result = record(harness, shop, refunded, kept, kept)
    assert [delivery["order"] for delivery in result.data["deliveries"]] == [kept["order_id"]]
    assert refunded["order_id"] in result.warning


def test_mistyped_order_or_seller_records_nothing(harness, shop):
    order = held_order(harness, shop)
    of_another_shop = held_order(harness, a_shop(harness, period_starts="delivery"))
    with pytest.raises(CommandFailed, match=f"has no order {of_another_shop['order_id']}"):
        record(harness, shop, order, of_another_shop)
    with pytest.raises(CommandFailed, match="s-9 is not a seller"):
        record(harness, shop, order, seller="s-9")
    with pytest.raises(BadUsage, match="another proposal"):
        recording(shop, *[order] * (MAX_ORDERS + 1))
    assert count_scheduled(harness, shop) == 0


def test_approver_sees_the_amounts_and_an_open_dispute(harness, shop):
    quiet = held_order(harness, shop)
    contested = held_order(harness, shop)
    disputed(harness, shop, contested)
    with harness.engine.connect() as connection:
        facts = dict(recording(shop, quiet, contested).facts(connection))
    assert facts["Held for them"] == "200.00 CNY"
    assert facts["Warning"] == f"A dispute is open on order {contested['order_id']}."


@pytest.mark.parametrize("change", ["action = 'other'", """details = '{"sellers": ["s-2"]}'"""])
def test_audit_needs_the_action_for_that_seller(harness, shop, change):
    order = held_order(harness, shop)
    record(harness, shop, order)
    corruption = f"UPDATE operator_actions SET {change} WHERE subject = :subject"
    assert noticed_by(harness, corruption, subject=f"{shop}/{order['order_id']}") == {
        "protection_period_is_exact"
    }
