"""The ban of a seller in docs/shops/recipes.md, with the page's own JSON and commands."""

from datetime import UTC, datetime

import pytest

from tests.integration.docs.recipe_support import METHODS, Shop
from tests.workflow_support.banks import SETTLED, ScriptedBank
from tests.workflow_support.events import an_event
from tests.workflow_support.schedules import allow_schedules
from workers.payout.withdrawals.scheduled.planning import Planner

pytestmark = pytest.mark.usefixtures("audit_at_the_end")

FREEZE = "1. Have the seller frozen"
HELD_ORDERS = "4. Dispute or refund the held orders"


@pytest.fixture
def method():
    return "transfer"


@pytest.fixture
def shop(make_harness, method):
    """Return a shop whose seller `s-1` is paid daily, and can withdraw 18.00."""
    harness = make_harness(ScriptedBank(submit=[SETTLED]))
    shop = Shop(harness, method, refund_days=0)
    allow_schedules(harness, shop.id)
    shop.enrol("s-1")
    harness.send_seller_requests(shop.platform.sets_schedule("s-1", currency="EUR"))
    shop.release(shop.buy({"amount": 2_000}))
    return shop


@pytest.fixture
def orders(shop):
    """Return the held orders: one of 100.00, and a cart in which `s-1` has 80.00 and `s-2` 40.00."""
    splits = [{"seller_id": "s-1", "amount": 8_000}, {"seller_id": "s-2", "amount": 4_000}]
    alone = shop.buy({"order_id": "o-1", "amount": 10_000})
    cart = shop.buy({"order_id": "o-2", "amount": 12_000, "splits": splits})
    return alone, cart


def run_schedules(shop):
    with shop.harness.engine.connect() as connection:
        runs = Planner().plan(connection, [shop.id], now=datetime.now(UTC))
    for run in runs:
        data = run.request.model_dump(exclude_none=True)
        shop.harness.seller_withdraws(an_event(f"/shops/{shop.id}", "withdrawal.requested", data))
    shop.harness.fire_timers("check_transfer")


def paid_out(shop):
    return sum(event.data["amount"] for event in shop.harness.emitted if event.type == "payout.settled")


def test_ban_on_the_shops_site_alone_does_not_stop_scheduled_payouts(shop, orders):
    shop.release(*orders)
    run_schedules(shop)
    assert paid_out(shop) == 1_800 + 9_000 + 7_200


def test_freeze_alone_does_not_keep_released_orders_refundable(shop, orders, holdfast):
    assert shop.run(holdfast, FREEZE).exit_code == 0
    shop.release(*orders)
    refund, _, _ = shop.blocks(HELD_ORDERS, "json")
    assert shop.send("refund.requested", refund) == "not_refundable"
    assert shop.has("s-1") == 1_800 + 9_000 + 7_200


@METHODS
def test_ban_recipe_refunds_buyers_and_pays_the_remainder_after_unfreezing(shop, orders, holdfast):
    alone, cart = orders
    assert shop.run(holdfast, FREEZE).exit_code == 0
    [cancellation] = shop.blocks("3. Cancel the schedule", "json")
    shop.harness.send_seller_requests(
        an_event(f"/shops/{shop.id}", "seller.schedule_cancelled", cancellation)
    )
    refund, opening, resolution = shop.blocks(HELD_ORDERS, "json")
    shop.give_back(alone, "refund.requested", refund)
    assert shop.send("dispute.opened", opening) is None

    shop.release(*orders)
    run_schedules(shop)
    assert shop.has("s-1") == 1_800
    assert shop.has("s-2") == 3_600
    assert paid_out(shop) == 0

    shop.give_back(cart, "dispute.resolved", resolution)
    shop.release(cart)
    assert shop.outcome() == (8_000, 3_600, 800)

    assert shop.run(holdfast, "5. Pay what remains", "--second-operator", "ben").exit_code == 0
    run_schedules(shop)
    assert paid_out(shop) == 0
    shop.pay_out("s-1", 3_600)
    assert shop.has("s-1") == 0
    assert paid_out(shop) == 3_600
