"""With `--period-starts delivery` alone, a seller is paid a full period after parcel and money came."""

from datetime import datetime, timedelta
from itertools import permutations

import pytest
from sqlalchemy.exc import IntegrityError

from accounting.journal.postings import SellerCurrency
from holdfast.office.orders.delivery_commands import RecordDeliveries
from holdfast.office.orders.todo import DELIVERIES
from holdfast.office.overview.figures import read_due
from holdfast.office.refunds.decision_commands import ResolveDispute
from holdfast.office.todo_list import Overdue, find_cases
from tests.integration.workers.escrow.disputes.dispute_support import (
    SELLER,
    charged_back,
    credited_again,
    disputed,
    held_order,
    only_event,
    resolved,
    types,
)
from tests.integration.workers.escrow.lifecycle_support import (
    a_shop,
    available,
    change_terms,
    clock,
    engine,
    noticed_by,
    now,
    passes,
    release_at,
    timeline,
)
from tests.integration.workers.escrow.rows_before_0_13 import holds_before_0_13
from tests.workflow_support.cards import CardShop, line
from tests.workflow_support.commands import execute
from tests.workflow_support.events import (
    order_data,
    order_delivered,
    order_paid,
    order_postponed,
    refund_requested,
)
from tests.workflow_support.harness import DAY_SECONDS as DAY
from workers.query.records.status import find_order_statuses
from workers.query.sellers.next_releases import find_next_releases
from workers.relay.reconciler import sweep

__all__ = ["clock", "engine"]

PERIOD = timedelta(days=3)


@pytest.fixture
def shop(harness):
    return a_shop(harness, period_starts="delivery")


def deliver(harness, shop, order, *sellers):
    return harness.send_buyer_requests(order_delivered(shop, order, *sellers))


def scan(harness, shop):
    """Run the overdue scan, and return the shop's new `delivery.overdue` events."""
    before = len(harness.emitted)
    sweep(harness.transactions, grace_seconds=60, queue_depth=lambda _: 0)
    harness.run()
    new = harness.emitted[before:]
    return [event for event in new if event.type == "delivery.overdue" and event.shop == shop]


def todo_cases(harness, shop):
    with harness.engine.connect() as connection:
        cases = find_cases(connection, DELIVERIES, Overdue(0, 0), None)
    return [case for case in cases.items if case.shop == shop]


def todo(harness, shop):
    return [(case.id, case.amount) for case in todo_cases(harness, shop)]


def status_of(harness, shop, order):
    with harness.engine.connect() as connection:
        [status] = find_order_statuses(connection, [(shop, order["order_id"])]).values()
    return status


def assert_released_after_a_period(harness, clock, shop, amount=10_000):
    passes(harness, clock, 3 * DAY - 1)
    assert available(harness, shop) == 0
    passes(harness, clock, 1)
    assert available(harness, shop) == amount


def test_seller_who_never_ships_is_never_paid(harness, clock, shop):
    order = held_order(harness, shop)
    assert only_event(harness.emitted, "order.held").data["requires_delivery"] is True
    passes(harness, clock, 400 * DAY)
    scan(harness, shop)
    assert available(harness, shop) == 0
    assert "refund.settled" in types(
        harness.send_buyer_requests(refund_requested(shop, order, {SELLER: 10_000}))
    )
    assert todo(harness, shop) == []


def test_shop_and_operators_are_told_once_at_the_deadline(harness, clock, shop):
    order = held_order(harness, shop, splits={SELLER: 6_000, "s-2": 4_000})
    deadline = now(harness) + timedelta(days=30)
    deliver(harness, shop, order, "s-2")
    passes(harness, clock, 30 * DAY - 1)
    assert scan(harness, shop) == []
    assert todo(harness, shop) == []

    passes(harness, clock, 1)
    [overdue] = scan(harness, shop)
    assert overdue.data["seller_id"] == SELLER
    assert overdue.data["amount"] == 6_000
    assert datetime.fromisoformat(overdue.data["deliver_by"]) == deadline
    assert scan(harness, shop) == []
    assert todo(harness, shop) == [(order["order_id"], 6_000)]
    assert {f"delivery by {SELLER} overdue", "emitted delivery.overdue"} <= set(
        timeline(harness, shop, order)
    )

    deliver(harness, shop, order)
    assert todo(harness, shop) == []


def test_recording_one_todo_item_pays_no_other_seller_of_the_cart(harness, clock, shop):
    held_order(harness, shop, splits={SELLER: 6_000, "s-2": 4_000})
    passes(harness, clock, 30 * DAY)
    scan(harness, shop)
    [target] = (case.target for case in todo_cases(harness, shop) if case.amount == 6_000)
    command = RecordDeliveries(
        shop=shop, order=(target["order"],), seller=target["seller"], why="carrier confirms"
    )
    execute(harness, command)
    harness.run()
    assert_released_after_a_period(harness, clock, shop, 6_000)
    assert available(harness, shop, "s-2") == 0


def test_shop_keeps_the_postage_of_an_uncollected_parcel_by_reporting_a_delivery(harness, clock, shop):
    order = order_data(splits={SELLER: 10_800})
    order["splits"][0]["fee"] = 1_800
    harness.send_orders(order_paid(shop, order))
    credited_again(harness, order)
    harness.send_buyer_requests(refund_requested(shop, order, {SELLER: (10_000, 1_000)}))
    deliver(harness, shop, order)
    released = only_event(passes(harness, clock, 3 * DAY), "hold.released")
    assert released.data["fee"] == 800
    assert available(harness, shop) == 0


def test_partial_refund_does_not_end_the_wait(harness, clock, shop):
    order = held_order(harness, shop)
    passes(harness, clock, 40 * DAY)
    scan(harness, shop)
    harness.send_buyer_requests(refund_requested(shop, order, {SELLER: 9_000}))
    passes(harness, clock, 40 * DAY)
    assert available(harness, shop) == 0
    assert todo(harness, shop) == [(order["order_id"], 1_000)]


def test_unpaid_order_is_overdue_only_once_it_is_paid(harness, clock, shop):
    order = held_order(harness, shop, funded=False)
    passes(harness, clock, 40 * DAY)
    assert scan(harness, shop) == []
    assert "hold.scheduled" not in types(credited_again(harness, order))
    assert len(scan(harness, shop)) == 1
    charged_back(harness, order)
    assert todo(harness, shop) == []


def test_postponement_ends_the_todo_item_until_the_new_deadline(harness, clock):
    shop = a_shop(harness, period_starts="delivery", postpone_days=60)
    order = held_order(harness, shop)
    passes(harness, clock, 31 * DAY)
    [first] = scan(harness, shop)
    harness.send_buyer_requests(order_postponed(shop, order, now(harness) + timedelta(days=10)))
    assert scan(harness, shop) == []
    assert todo(harness, shop) == []
    passes(harness, clock, 20 * DAY)
    [second] = scan(harness, shop)
    assert second.event_id != first.event_id
    assert available(harness, shop) == 0


def test_hold_waits_although_its_postponement_is_rejected(harness, clock):
    shop = a_shop(harness, period_starts="delivery", postpone_days=0)
    order = held_order(harness, shop)
    answers = harness.send_buyer_requests(order_postponed(shop, order, now(harness) + timedelta(days=50)))
    assert only_event(answers, "postponement.rejected").data["reason"] == "over_limit"
    passes(harness, clock, 50 * DAY)
    deliver(harness, shop, order)
    assert_released_after_a_period(harness, clock, shop)


@pytest.mark.matrix(keep=14)
@pytest.mark.parametrize("release_undelivered", [False, True])
@pytest.mark.parametrize(("delivered_on", "funded_on"), [*permutations((0, 2, 8, 31, 32), 2), (30, 30)])
def test_period_starts_at_the_later_of_delivery_and_funding(
    harness, clock, release_undelivered, delivered_on, funded_on
):
    shop = a_shop(harness, period_starts="delivery", release_undelivered=release_undelivered)
    order = held_order(harness, shop, funded=False)
    scheduled = []
    for day in range(max(delivered_on, funded_on) + 1):
        if day:
            passes(harness, clock, DAY)
        if day == funded_on:
            scheduled += credited_again(harness, order)
        if day == delivered_on:
            scheduled += deliver(harness, shop, order)
    reported = [release_at(event) for event in scheduled if event.type == "hold.scheduled"]
    assert max(reported) == now(harness) + PERIOD
    assert_released_after_a_period(harness, clock, shop)


def test_new_credit_after_a_recall_starts_the_period_again(harness, clock, shop):
    order = held_order(harness, shop)
    deliver(harness, shop, order)
    passes(harness, clock, DAY)
    charged_back(harness, order)
    passes(harness, clock, 10 * DAY)
    credited_again(harness, order)
    assert_released_after_a_period(harness, clock, shop)


def test_announced_order_starts_at_its_delivery_whenever_it_is_funded(harness, clock):
    shop = a_shop(harness, period_starts="delivery", funding="announced")
    order = held_order(harness, shop, funded=False)
    deliver(harness, shop, order)
    passes(harness, clock, 2 * DAY)
    credited_again(harness, order)
    passes(harness, clock, DAY)
    assert available(harness, shop) == 10_000


def test_undelivered_order_takes_none_of_the_exposure_limit(harness, clock):
    shop = a_shop(harness, period_starts="delivery", funding="announced", exposure="150.00 CNY")
    held_order(harness, shop, funded=False)
    passes(harness, clock, 1)
    order = held_order(harness, shop, funded=False)
    passes(harness, clock, 30 * DAY)
    deliver(harness, shop, order)
    assert_released_after_a_period(harness, clock, shop)


def test_card_order_is_overdue_before_its_settlement_and_released_from_its_delivery(harness, clock):
    cards = CardShop(harness)
    change_terms(harness, cards.id, period_starts="delivery")
    order = cards.order()
    passes(harness, clock, 40 * DAY)
    assert len(scan(harness, cards.id)) == 1
    deliver(harness, cards.id, order)
    passes(harness, clock, 10 * DAY)
    cards.settle(line("payment", order))
    assert available(harness, cards.id) == 10_000


def test_shop_may_choose_the_release_without_a_delivery(harness, clock):
    shop = a_shop(harness, period_starts="delivery", release_undelivered=True)
    order = held_order(harness, shop)
    assert "requires_delivery" not in only_event(harness.emitted, "order.held").data
    change_terms(harness, shop, release_undelivered=False)
    passes(harness, clock, 30 * DAY)
    assert scan(harness, shop) == []
    assert status_of(harness, shop, order).why == "period"
    assert_released_after_a_period(harness, clock, shop)


def test_postponement_to_before_a_late_funding_keeps_its_period(harness, clock):
    shop = a_shop(harness, period_starts="delivery", release_undelivered=True, postpone_days=60)
    order = held_order(harness, shop, funded=False)
    passes(harness, clock, 40 * DAY)
    credited_again(harness, order)
    harness.send_buyer_requests(order_postponed(shop, order, now(harness) - timedelta(days=5)))
    assert_released_after_a_period(harness, clock, shop)


def test_hold_from_before_the_upgrade_keeps_its_rules(harness, clock, shop):
    with holds_before_0_13():
        held_order(harness, shop, splits={SELLER: 1_000})
    held_order(harness, shop, splits={SELLER: 10_000})
    passes(harness, clock, 30 * DAY)
    assert len(scan(harness, shop)) == 1
    assert_released_after_a_period(harness, clock, shop, 1_000)


def test_resolution_warns_that_the_hold_still_needs_its_delivery(harness, clock, shop):
    order = held_order(harness, shop, splits={SELLER: 6_000, "s-2": 4_000})
    answers = resolved(harness, shop, disputed(harness, shop, order), {"s-2": 4_000})
    warning = f"the money of {SELLER} stays held until its delivery is reported"
    assert only_event(answers, "dispute.accepted").data["warning"] == warning

    dispute = disputed(harness, shop, order)
    passes(harness, clock, 40 * DAY)
    assert execute(harness, ResolveDispute(shop=shop, dispute=dispute, why="no answer")).warning == warning
    harness.run()
    assert available(harness, shop) == 0

    deliver(harness, shop, order)
    answers = resolved(harness, shop, disputed(harness, shop, order), {})
    assert "warning" not in only_event(answers, "dispute.accepted").data


@pytest.mark.parametrize("day", [1, 31, 60])
def test_no_reader_gives_an_undelivered_order_a_date(harness, clock, shop, day):
    def read():
        with harness.engine.connect() as connection:
            next_releases = find_next_releases(
                connection, [SellerCurrency(shop, SELLER, "CNY")], now=now(harness)
            )
            return next_releases, sum(read_due(connection)[True]["CNY"].values())

    passes(harness, clock, 100 * DAY)
    before = read()
    order = held_order(harness, shop)
    passes(harness, clock, day * DAY)
    status = status_of(harness, shop, order)
    assert status.why == "delivery"
    assert status.shown == "awaiting_delivery"
    assert status.next_release is None
    assert read() == before
    assert f"due for {SELLER}" not in timeline(harness, shop, order)


def test_database_refuses_a_release_without_the_delivery(harness, clock, shop):
    held_order(harness, shop, funded=True)
    passes(harness, clock, 40 * DAY)
    with pytest.raises(IntegrityError, match="never_undelivered"):
        harness.execute(
            "UPDATE holds SET state = 'released', released_at = clock_timestamp() WHERE shop_id = :s", s=shop
        )


def test_audit_reports_a_hold_that_drops_its_need_for_a_delivery(harness, clock, shop):
    held_order(harness, shop)
    passes(harness, clock, DAY)
    corruption = "UPDATE holds SET requires_delivery = false WHERE shop_id = :shop"
    assert noticed_by(harness, corruption, shop=shop) == {"fees_are_of_the_terms"}
