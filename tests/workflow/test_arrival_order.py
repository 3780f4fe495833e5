"""Events take effect by their arrival at the broker, whichever worker is down, behind or stuck."""

import json
from contextlib import ExitStack, closing, contextmanager
from datetime import UTC, datetime, timedelta

import pika
import psycopg
import pytest

from infra.rabbitmq.connection import BrokerConnection
from infra.rabbitmq.probes import PROBE_TYPE
from infra.rabbitmq.topology import ESCROW_DISPUTE
from tests.workflow_support.child_processes import wait_until
from tests.workflow_support.outsider import (
    PASSWORD,
    Amqp,
    Ed25519Key,
    Message,
    an_order,
    dispute_of,
    fresh,
    now,
    signed,
)
from tests.workflow_support.system import sql


@contextmanager
def stopped(system, *names, await_ready=True):
    for name in names:
        system.processes[name].kill()
    try:
        yield
    finally:
        for name in names:
            system.processes[name].start()
        for name in names if await_ready else ():
            system.processes[name].wait_until_ready()


def refund_of(order, amount=1_000):
    refunds = [{"seller_id": "s", "amount": amount}]
    return {"refund_id": fresh("r"), "order_id": order["order_id"], "refunds": refunds}


def bank_debits(system, order):
    data = {name: order[name] for name in ("bank_reference", "amount", "currency")}
    data |= {"booked_at": now(), "statement_line": fresh("line"), "reason": "MD06"}
    event = {"specversion": "1.0", "id": fresh("e"), "source": "/banks/sim", "type": "bank.debited"}
    body = json.dumps(event | {"time": now(), "datacontenttype": "application/json", "data": data}).encode()
    with closing(Amqp(system.broker_url)) as line:
        line.publish(Message(body, "bank.debited", signed(system.bank_key, event["id"], body)))


def wait_until_trace_names(system, shop, cause, *what):
    wait_until(
        lambda: cause in system.holdfast_json("trace", "--shop", shop.id, *what).get("deferred", ""),
        what=f"trace names {cause}",
        poll_seconds=0.5,
    )


@pytest.mark.release
def test_disputes_and_refunds_that_arrived_during_downtime_prevent_the_release(system):
    shop = system.a_shop("--funding", "announced", days=7)
    orders = [an_order() for _ in range(41)]
    disputes = [shop.event("dispute.opened", dispute_of(order)) for order in orders[:20]]
    refunds = [shop.event("refund.requested", refund_of(order, 10_000)) for order in orders[20:40]]
    in_time = [shop.message(*events, batch=True) for events in (disputes, refunds)]
    shop.publish(shop.message(*[shop.event("order.paid", order) for order in orders], batch=True))
    release_at = datetime.fromisoformat(shop.wait_for_event("order.held").data["release_at"])
    with stopped(system, "escrow"):
        shop.publish(*in_time)
        assert datetime.now(UTC) < release_at
        wait_until(lambda: datetime.now(UTC) > release_at, what="the period is over")
    answers = shop.wait_for_events(lambda event: event.type.startswith(("dispute.", "refund.")), 40)
    assert {event.type for event in answers} == {"dispute.accepted", "refund.accepted"}
    shop.wait_for_event("hold.released", order_id=orders[40]["order_id"])
    assert shop.count_distinct_received("hold.released") == 1


@pytest.mark.release
def test_release_waits_for_a_dispute_stuck_in_a_hanging_consumer(system):
    shop = system.a_shop("--funding", "announced")
    order = an_order()
    resolved = an_order()
    dispute = dispute_of(resolved)
    with BrokerConnection(pika.URLParameters(system.broker_url)) as hanging:
        with stopped(system, "escrow"):
            shop.send_event("order.paid", order)
            shop.send_event("order.paid", resolved)
            shop.send_event("dispute.opened", dispute_of(order))
            shop.send_event("dispute.opened", dispute)
            channel = hanging.channel()
            channel.basic_qos(prefetch_count=2)
            channel.consume(ESCROW_DISPUTE)
            assert channel.take(60)
            assert channel.take(60)
        shop.send_event("dispute.resolved", {"dispute_id": dispute["dispute_id"], "refunds": []})
        shop.wait_for_event("order.held", order_id=order["order_id"])
        wait_until_trace_names(system, shop, ESCROW_DISPUTE, "--order", order["order_id"])
        # The other queue's watermark shows that probes have been answered since the hold came due.
        passed = """
            SELECT FROM queue_progress, holds
            WHERE queue = 'payment.bank' AND order_id = %s AND processed_until > release_at
        """
        wait_until(lambda: sql(system, passed, order["order_id"]), what="probes were answered")
        assert shop.count_received("hold.released") == 0
    shop.wait_for_event("hold.frozen", order_id=order["order_id"])
    shop.wait_for_event("hold.unfrozen", order_id=resolved["order_id"])
    shop.wait_for_event("hold.released", order_id=resolved["order_id"])
    assert (
        shop.count_received("dispute.rejected")
        == shop.count_received("hold.released", order_id=order["order_id"])
        == 0
    )


def test_refund_waits_for_queued_orders_before_being_rejected_as_unknown_order(system):
    shop = system.a_shop("--funding", "announced")
    known = an_order()
    late = an_order()
    never = an_order()
    shop.send_event("order.paid", known)
    shop.wait_for_event("order.held", order_id=known["order_id"])
    with stopped(system, "payment"):
        shop.send_event("order.paid", late)
        refunds = [shop.event("refund.requested", refund_of(order)) for order in (late, never)]
        disputes = [shop.event("dispute.opened", dispute_of(order)) for order in (known, late)]
        shop.publish(shop.message(*refunds, batch=True), shop.message(*disputes, batch=True))
        # The other event of the same message does not wait.
        shop.wait_for_events(lambda event: event.data.get("event_id") == disputes[0]["id"], 1)
        pending = "SELECT FROM pending_events WHERE source = %s"
        wait_until(lambda: len(sql(system, pending, f"/shops/{shop.id}")) == 3, what="three are deferred")
        assert shop.count_received("refund.rejected") == 0
    shop.wait_for_event("refund.accepted", order_id=late["order_id"])
    shop.wait_for_event("dispute.accepted", order_id=late["order_id"])
    shop.wait_for_event("refund.rejected", order_id=never["order_id"], reason="unknown_order")
    wait_until(lambda: not sql(system, pending, f"/shops/{shop.id}"), what="nothing is pending")


@pytest.mark.release
def test_dispute_that_fails_processing_blocks_release_but_a_forged_one_does_not(system):
    shop = system.a_shop("--funding", "announced")
    order = an_order()
    other = an_order()
    dispute = dispute_of(order)
    fails = f"CHECK (dispute_id <> '{dispute['dispute_id']}') NOT VALID"
    sql(system, f"ALTER TABLE disputes ADD CONSTRAINT fails {fails}")
    try:
        with stopped(system, "escrow"):
            shop.send_event("order.paid", order)
            shop.send_event("order.paid", other)
            event_id = shop.send_event("dispute.opened", dispute)
            forged = shop.message(event := shop.event("dispute.opened", dispute_of(other)))
            forged.headers |= signed(Ed25519Key(), event["id"], forged.body)
            shop.publish(forged)
        shop.wait_for_event("hold.released", order_id=other["order_id"])
        wait_until_trace_names(
            system, shop, f"dispute.opened {event_id} failed", "--order", order["order_id"]
        )
    finally:
        sql(system, "ALTER TABLE disputes DROP CONSTRAINT fails")
    shop.wait_for_event("hold.frozen", order_id=order["order_id"], timeout_s=120)
    assert shop.count_received("hold.released", order_id=order["order_id"]) == 0


@pytest.mark.release
def test_dead_lettered_dispute_blocks_the_release_until_it_is_discarded(system):
    shop = system.a_shop("--funding", "announced")
    order = an_order()
    message = shop.message(event := shop.event("dispute.opened", dispute_of(order)))
    # As RabbitMQ does after the delivery limit.
    message.routing_key = f"{ESCROW_DISPUTE}.XQ"
    with closing(Amqp(system.broker_url)) as line:
        line.publish(message, exchange="")
    shop.send_event("order.paid", order)
    shop.wait_for_event("order.held", order_id=order["order_id"])
    wait_until_trace_names(system, shop, event["id"], "--order", order["order_id"])
    assert shop.count_received("hold.released") == 0
    [(record_id,)] = sql(system, "SELECT record_id FROM recorded_messages WHERE body = %s", message.body)
    system.holdfast("quarantine", "discard", str(record_id), "--by", "ada", "--why", "the buyer withdrew it")
    shop.wait_for_event("hold.released", order_id=order["order_id"])


def a_shop_with_released_money(system, *terms):
    shop = system.a_shop(*terms)
    order = an_order()
    shop.send_event("order.paid", order)
    system.buyers_pay(order)
    shop.wait_for_event("hold.released", order_id=order["order_id"])
    return shop, order


def test_a_withdrawal_waits_for_earlier_enrolments_and_password_changes(system):
    shop, _ = a_shop_with_released_money(system)
    with stopped(system, "payout"):
        shop.enrols("s")
        first = shop.withdraws("s", 1_000)
    answer = shop.wait_for_events(lambda event: event.data.get("withdrawal_id") == first, 1)[0]
    assert answer.type in {"withdrawal.accepted", "withdrawal.pending", "payout.submitted"}
    with stopped(system, "payout"):
        event_id, data = shop.seals({"seller_id": "s"}, old_password=PASSWORD, new_password=PASSWORD + " 2")
        shop.send_event("seller.password_changed", data, event_id=event_id)
        stolen = shop.withdraws("s", 1_000)
    shop.wait_for_event("withdrawal.rejected", withdrawal_id=stolen, reason="wrong_password")


@pytest.mark.release
def test_a_withdrawal_waits_for_an_earlier_bank_debit_and_its_clawback(system):
    shop, order = a_shop_with_released_money(system)
    shop.wait_for_event("seller.accepted", event_id=shop.enrols("s"))
    with ExitStack() as until_the_check:
        with stopped(system, "bank-events"):
            bank_debits(system, order)
            withdrawal = shop.withdraws("s", 10_000)
            booked = "SELECT FROM withdrawals WHERE withdrawal_id = %s"
            wait_until(lambda: sql(system, booked, withdrawal), what="the withdrawal is booked")
            only_the_debit = "earlier messages in payment.bank are not"
            wait_until_trace_names(system, shop, only_the_debit, "--withdrawal", withdrawal)
            until_the_check.enter_context(stopped(system, "escrow"))
        shop.wait_for_event("order.unfunded", order_id=order["order_id"])
        wait_until(lambda: not sql(system, "SELECT FROM deferred_commands"), what="the check is sent on")
    shop.wait_for_event("withdrawal.rejected", withdrawal_id=withdrawal, reason="insufficient_funds")


def wait_for_watermark(system, queue, moment):
    passed = "SELECT FROM queue_progress WHERE queue = %s AND processed_until > %s"
    wait_until(lambda: sql(system, passed, queue, moment), what=f"{queue} is processed until {moment}")


def answer_to(shop, event_id):
    [answer] = shop.wait_for_events(lambda event: event.data.get("event_id") == event_id, 1)[:1]
    return answer.type, answer.data.get("reason")


@pytest.mark.release
def test_dispute_resolution_releases_nothing_while_an_earlier_refund_is_queued(system):
    shop = system.a_shop("--funding", "announced")
    order = an_order()
    dispute = dispute_of(order)
    with stopped(system, "payment"):
        shop.send_event("order.paid", order)
        shop.send_event("dispute.opened", dispute)
    release_at = datetime.fromisoformat(shop.wait_for_event("order.held").data["release_at"])
    shop.wait_for_event("hold.frozen")
    wait_for_watermark(system, ESCROW_DISPUTE, release_at)
    with BrokerConnection(pika.URLParameters(system.broker_url)) as hanging:
        with stopped(system, "escrow"):
            refund = shop.send_event("refund.requested", refund_of(order, 10_000))
            channel = hanging.channel()
            channel.basic_qos(prefetch_count=1)
            channel.consume(ESCROW_DISPUTE)
            while (received := channel.take(60)).properties.type == PROBE_TYPE:
                channel.basic_ack(received.tag)
        shop.send_event("dispute.resolved", {"dispute_id": dispute["dispute_id"], "refunds": []})
        shop.wait_for_event("hold.unfrozen")
        wait_until_trace_names(system, shop, ESCROW_DISPUTE, "--order", order["order_id"])
    assert answer_to(shop, refund) == ("refund.accepted", None)
    assert shop.count_received("hold.released") == 0


@pytest.mark.release
def test_refund_deadline_applies_to_arrival_at_the_broker_not_to_processing_time(system):
    shop, order = a_shop_with_released_money(system, "--refund-days", "8")
    ends_at = datetime.fromisoformat(shop.wait_for_event("hold.released").data["released_at"])
    ends_at += timedelta(seconds=8)
    with stopped(system, "escrow"):
        in_time = shop.send_event("refund.requested", refund_of(order))
        assert datetime.now(UTC) < ends_at
        wait_until(lambda: datetime.now(UTC) > ends_at, what="the refund period is over")
    assert answer_to(shop, in_time) == ("refund.accepted", None)
    wait_for_watermark(system, ESCROW_DISPUTE, ends_at)
    late = shop.send_event("refund.requested", refund_of(order))
    assert answer_to(shop, late) == ("refund.rejected", "not_refundable")


@pytest.mark.release
def test_a_withdrawal_waits_for_an_earlier_refund_of_released_money(system):
    shop, order = a_shop_with_released_money(system, "--refund-days", "3000")
    shop.wait_for_event("seller.accepted", event_id=shop.enrols("s"))
    with stopped(system, "escrow"):
        refund = shop.send_event("refund.requested", refund_of(order, 10_000))
        withdrawal = shop.withdraws("s", 10_000)
        booked = "SELECT FROM withdrawals WHERE withdrawal_id = %s"
        wait_until(lambda: sql(system, booked, withdrawal), what="the withdrawal is booked")
        wait_until_trace_names(system, shop, ESCROW_DISPUTE, "--withdrawal", withdrawal)
    assert answer_to(shop, refund) == ("refund.accepted", None)
    shop.wait_for_event("withdrawal.rejected", withdrawal_id=withdrawal, reason="insufficient_funds")


def send_order_and_dispute(system, shop):
    """Call this while escrow is stopped. Return the dispute's event id once the order is booked."""
    order = an_order()
    shop.send_event("order.paid", order)
    booked = "SELECT FROM payments WHERE order_id = %s"
    wait_until(lambda: sql(system, booked, order["order_id"]), what="the order is booked")
    return shop.send_event("dispute.opened", dispute_of(order))


def wait_until_due(shop):
    release_at = datetime.fromisoformat(shop.wait_for_event("order.held").data["release_at"])
    wait_until(lambda: datetime.now(UTC) > release_at, what="the period is over")


@pytest.mark.release
def test_dispute_that_fails_on_a_locked_inbox_still_blocks_the_release(system):
    shop = system.a_shop("--funding", "announced")
    with psycopg.connect(system.environment["HOLDFAST_DATABASE_URL"]) as vacuum:
        with stopped(system, "escrow"):
            dispute = send_order_and_dispute(system, shop)
            vacuum.execute("LOCK TABLE inbox")
        wait_until_due(shop)
        failed = "SELECT FROM pending_events WHERE event_id = %s AND has_failed"
        wait_until(lambda: sql(system, failed, dispute), what="the failed dispute is pending")
    assert answer_to(shop, dispute) == ("dispute.accepted", None)
    assert shop.count_received("hold.released") == 0


@pytest.mark.release
def test_failed_dispute_stays_queued_while_its_failure_cannot_be_recorded(system):
    shop = system.a_shop("--funding", "announced")
    tables = ("inbox", "pending_events")
    escrow = system.processes["escrow"]
    try:
        # A worker with a blocked queue is not ready.
        with stopped(system, "escrow", await_ready=False):
            dispute = send_order_and_dispute(system, shop)
            for table in tables:
                sql(system, f"ALTER TABLE {table} ADD CONSTRAINT fails CHECK (event_id <> '{dispute}')")
        wait_until_due(shop)
        wait_until(lambda: "failure_not_recorded" in escrow.log, what="both have failed")
        order_id = shop.wait_for_event("order.held").data["order_id"]
        wait_until_trace_names(system, shop, ESCROW_DISPUTE, "--order", order_id)
    finally:
        for table in tables:
            sql(system, f"ALTER TABLE {table} DROP CONSTRAINT IF EXISTS fails")
    escrow.wait_until_ready()
    assert answer_to(shop, dispute) == ("dispute.accepted", None)
    assert shop.count_received("hold.released") == 0


@pytest.mark.release
def test_expired_key_verifies_only_messages_that_arrived_before_its_expiry(system):
    shop = system.a_shop("--funding", "announced")
    [(key_id,)] = sql(system, "SELECT key_id FROM sender_keys WHERE sender_id = %s", shop.id)
    with stopped(system, "escrow"):
        dispute = send_order_and_dispute(system, shop)
        system.holdfast("shop", "key", "add", shop.id, "--scope", "orders", "--ed25519", Ed25519Key().public)
        expiry = datetime.now(UTC) + timedelta(seconds=5)
        system.holdfast("shop", "key", "expire", shop.id, str(key_id), "--at", expiry.isoformat())
        wait_until(lambda: datetime.now(UTC) > expiry, what="the old key has expired")
    assert answer_to(shop, dispute) == ("dispute.accepted", None)
    wait_for_watermark(system, ESCROW_DISPUTE, expiry)
    late = shop.message(shop.event("dispute.opened", dispute_of(an_order())))
    shop.publish(late)
    quarantined = "SELECT FROM recorded_messages WHERE body = %s AND reason = 'bad_signature'"
    wait_until(lambda: sql(system, quarantined, late.body), what="a later message is quarantined")
    assert shop.count_received("hold.released") == 0


def test_disputes_lost_in_a_restore_are_replayed_before_the_release(system):
    shop = system.a_shop("--funding", "announced")
    orders = [an_order() for _ in range(3)]
    lost = [shop.message(shop.event("dispute.opened", dispute_of(order))) for order in orders]
    since = datetime.now(UTC)
    with stopped(system, "relay"):
        shop.publish(shop.message(*[shop.event("order.paid", order) for order in orders], batch=True))
        held = shop.wait_for_events(lambda event: event.type == "order.held", len(orders))
        release_at = max(datetime.fromisoformat(event.data["release_at"]) for event in held)
        with stopped(system, "escrow"):
            shop.publish(*lost)
            with BrokerConnection(pika.URLParameters(system.broker_url)) as line:
                line.channel().queue_purge(ESCROW_DISPUTE)
            wait_until(lambda: datetime.now(UTC) > release_at, what="the period is over")
            request = (
                "INSERT INTO replays (since, reached_at, asked_by, why) VALUES (%s, %s, 'ada', 'restored')"
            )
            sql(system, request, since, since)
    answers = shop.wait_for_events(lambda event: event.type.startswith("dispute."), len(orders))
    assert {event.type for event in answers} == {"dispute.accepted"}
    wait_until(
        lambda: not sql(system, "SELECT FROM replays WHERE state <> 'finished'"), what="the replay ends"
    )
