"""Events that were queued at the restore point, processed after it and lost, keep their arrival times."""

from datetime import timedelta

import pytest
from msgspec.structs import replace

from infra.rabbitmq.topology import ESCROW_DISPUTE, PAYMENT_BANK
from tests.workflow_support.events import (
    bank_credited,
    credit_data,
    dispute_opened,
    order_data,
    order_paid,
    refund_requested,
)
from workers.ordering.handlers import find_earliest_arrivals
from workers.recovery.replay import store

SECOND = timedelta(seconds=1)


@pytest.fixture(autouse=True)
def without_a_replay_afterwards(harness):
    yield
    harness.execute("DELETE FROM queue_progress")
    with harness.engine.begin() as connection:
        store.give_up_replay(connection)


def now(harness):
    return harness.value("SELECT clock_timestamp()")


def reach(harness, at):
    harness.execute(
        "UPDATE replays SET state = 'in_order', reached_at = :at WHERE state <> 'finished'", at=at
    )


def due_order(harness, shop):
    order = order_data(splits={"s-1": 10_000})
    harness.send_orders(order_paid(shop, order))
    harness.send_bank_events(bank_credited(credit_data(order)))
    harness.pass_protection(shop, order["order_id"])
    return order, harness.value("SELECT release_at FROM holds WHERE shop_id = :shop", shop=shop)


def restore(harness, watermarks):
    """Request a replay from now on, in a database with these watermarks."""
    for queue, at in watermarks.items():
        harness.execute("INSERT INTO queue_progress VALUES (:queue, :at)", queue=queue, at=at)
    with harness.transactions.begin("replay") as work:
        assert store.ask_for_replay(work.connection, since=work.now, asked_by="ada", why="restored")


@pytest.mark.parametrize("behind", [ESCROW_DISPUTE, PAYMENT_BANK])
@pytest.mark.parametrize("has_watermark", [True, False])
def test_a_hold_that_fell_due_during_the_backlog_waits_for_the_replay(harness, behind, has_watermark):
    shop = harness.a_shop()
    order, due = due_order(harness, shop)
    watermarks = {queue: due + SECOND for queue in (ESCROW_DISPUTE, PAYMENT_BANK) if queue != behind}
    restore(harness, watermarks | ({behind: due - SECOND} if has_watermark else {}))
    assert harness.fire_timers("release_hold") == []
    lost = replace(dispute_opened(shop, order, dispute_id="d-1"), is_replayed=True)
    assert [answer.type for answer in harness.send_buyer_requests(lost)] == [
        "hold.frozen",
        "dispute.accepted",
    ]


def test_a_hold_that_was_due_before_the_backlog_is_released_meanwhile(harness):
    due_order(harness, harness.a_shop())
    restore(harness, dict.fromkeys((ESCROW_DISPUTE, PAYMENT_BANK), now(harness)))
    assert [event.type for event in harness.fire_timers("release_hold")] == ["hold.released"]


def test_hold_funded_during_the_backlog_waits_for_the_replay(harness):
    shop = harness.a_shop()
    order = order_data(splits={"s-1": 10_000})
    harness.send_orders(order_paid(shop, order))
    harness.pass_protection(shop, order["order_id"])
    began = now(harness)
    with harness.backlog(ESCROW_DISPUTE):
        harness.send_bank_events(bank_credited(credit_data(order)))
        restore(harness, dict.fromkeys((ESCROW_DISPUTE, PAYMENT_BANK), began))

    def awaited_by_replay():
        with harness.engine.connect() as connection:
            return len(store.find_due_holds(connection, orders=[(shop, order["order_id"])]))

    harness.fire_timers("release_hold")
    assert awaited_by_replay() == 0
    assert harness.value("SELECT state FROM holds WHERE shop_id = :s", s=shop) == "held"
    reach(harness, now(harness))
    assert awaited_by_replay() == 1
    assert [event.type for event in harness.fire_timers("release_hold")] == ["hold.released"]


def test_a_replayed_refunds_deadline_is_counted_from_the_start_of_the_backlog(harness):
    shop = harness.a_shop()
    began = now(harness) - timedelta(hours=1)
    restore(harness, dict.fromkeys((ESCROW_DISPUTE, PAYMENT_BANK), began))
    refund = replace(refund_requested(shop, order_data(), {"s-1": 100}), is_replayed=True)
    with harness.transactions.begin("refund") as work:
        assert find_earliest_arrivals(work, [refund]) == {refund.key: began}
