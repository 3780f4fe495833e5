"""With the delay queues losing everything, every event is answered and all money arrives, once."""

from contextlib import contextmanager

import pika
import pytest

from infra.rabbitmq.connection import BrokerConnection
from infra.rabbitmq.delay_lanes import BASE, RUNGS, ladder_lane, period_lanes
from tests.workflow_support.child_processes import wait_until
from tests.workflow_support.outsider import dispute_of, order_data
from tests.workflow_support.system import DAY_SECONDS, sql

ORDERS = 60
DISPUTED = 20


@contextmanager
def losing_timers(system):
    """Consume and drop whatever enters a delay queue; repeated purges would let some through."""
    ladder = [ladder_lane(rung, digit) for rung in range(RUNGS) for digit in range(1, BASE)]
    with BrokerConnection(pika.URLParameters(system.broker_url)) as connection:
        channel = connection.channel()
        for lane in (*ladder, *period_lanes(DAY_SECONDS)):
            channel.consume(lane.queue_name, auto_ack=True)
        yield
        assert channel.is_open


@contextmanager
def failing_at_first(system, shop, types):
    """Make the shop's events of these types fail until the end of the block, so that they are retried."""
    listed = ", ".join(f"'{type_}'" for type_ in types)
    fails = f"source LIKE '/shops/{shop.id}%' AND type IN ({listed})"
    sql(system, f"ALTER TABLE inbox ADD CONSTRAINT fails CHECK (NOT ({fails})) NOT VALID")
    try:
        yield
        failed = f"SELECT DISTINCT type FROM pending_events WHERE has_failed AND {fails}"
        wait_until(lambda: len(sql(system, failed)) == len(types), what="they have failed")
    finally:
        sql(system, "ALTER TABLE inbox DROP CONSTRAINT fails")
    # The scan would first wait for the longest delay that a retry can have.
    sql(system, "UPDATE pending_messages SET due_at = clock_timestamp()")


@pytest.mark.release
def test_orders_are_released_and_paid_once_when_all_timers_are_lost(system):
    shop = system.a_shop("--period-starts", "funding", days=7)
    orders = [order_data(splits={"s": 1_000}) for _ in range(ORDERS)]
    disputes = [dispute_of(order) for order in orders[:DISPUTED]]
    with losing_timers(system):
        with failing_at_first(system, shop, ["order.paid", "seller.enrolled"]):
            shop.enrols("s", destination_id="d-polled")
            shop.publish(shop.message(*[shop.event("order.paid", order) for order in orders], batch=True))
        # They are deferred until their orders are booked.
        for dispute in disputes:
            shop.send_event("dispute.opened", dispute)
        shop.wait_for_event("seller.accepted")
        shop.wait_for_events(lambda event: event.type == "hold.frozen", DISPUTED)
        system.buyers_pay(*orders)
        for dispute in disputes:
            shop.send_event("dispute.resolved", {"dispute_id": dispute["dispute_id"], "refunds": []})
        shop.wait_for_events(lambda event: event.type == "hold.released", ORDERS)
        # The bank settles it later, so only a poll finds that out.
        system.bank_behaves("late", destination="d-polled", delay_seconds=1)
        withdrawal = shop.withdraws("s", ORDERS * 1_000, destination_id="d-polled")
        settled = shop.wait_for_event("payout.settled", withdrawal_id=withdrawal)
    assert system.accepted_by_bank(settled.data["end_to_end_id"]) == 1
    assert system.balances(shop, "s") == {
        "held": 0,
        "available": 0,
        "in_payout": 0,
        "paid_out": ORDERS * 1_000,
    }
    assert (
        shop.count_distinct_received("order.held") == shop.count_distinct_received("hold.released") == ORDERS
    )
    assert not [event.type for event in shop.received if event.type.endswith(".rejected")]
    for what in ("pending_events", "overdue_holds", "resting_transfers"):
        assert what in system.processes["relay"].log, "a timer of each kind was lost"
    wait_until(lambda: not sql(system, "SELECT FROM pending_messages"), what="no message is kept any longer")


@pytest.mark.release
def test_order_funded_after_its_earliest_release_date_can_still_be_disputed(system):
    shop = system.a_shop("--period-starts", "funding", days=7)
    order = order_data(splits={"s": 1_000})
    shop.send_event("order.paid", order)
    earliest = shop.wait_for_event("order.held").data["release_at"]
    wait_until(lambda: sql(system, "SELECT clock_timestamp() > %s", earliest)[0][0], what="that date passes")
    system.buyers_pay(order)
    assert shop.wait_for_event("hold.scheduled").data["release_at"] > earliest
    shop.send_event("dispute.opened", dispute_of(order))
    shop.wait_for_event("hold.frozen")
    assert system.balances(shop, "s")["held"] == 1_000
