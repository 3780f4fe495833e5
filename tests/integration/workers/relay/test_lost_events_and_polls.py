"""The overdue scan replaces what a delay queue lost: an event's message, or a status poll."""

from datetime import timedelta

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from msgspec.structs import replace

from holdfast.monitoring.health import read_deferred_seconds
from infra.rabbitmq.exchange_names import ROUTING_EXCHANGE
from infra.rabbitmq.messages import PublishOutcome, dead_letter_message, dead_letter_queue, delivery_from_wire
from tests.integration.infra.keys.gates import Gate, ingress, order_from
from tests.workflow_support.banks import PENDING, ScriptedBank
from tests.workflow_support.events import dispute_opened, order_data
from workers.ordering.message_store import delete_finished_messages
from workers.ordering.messages import keep_deferred, keep_failed
from workers.ordering.store import delete_processed_events
from workers.payment.orders.handlers import receive_orders
from workers.relay.lost_events import resend_lost_events
from workers.relay.reconciler import sweep
from workers.relay.recorder import record

__all__ = ["ingress"]


@pytest.fixture
def order(harness, ingress):
    """A signed order as a worker receives it."""
    harness.execute("TRUNCATE pending_events, pending_messages")
    shop = harness.a_shop()
    key = Ed25519PrivateKey.generate()
    Gate(ingress, harness.engine).add_key(shop, key)
    return order_from(shop, key)


def received(queue, message):
    return delivery_from_wire(
        queue,
        message.exchange,
        message.routing_key,
        message.body,
        content_type=message.content_type,
        type_=message.type,
        headers=message.headers,
        message_id=None,
        redelivered=False,
    )


def resent_after(harness, seconds, *, find_empty=list):
    """Let time pass, scan, and return the deliveries that this causes."""
    sent = []

    def publish(messages):
        sent.extend(received(message.routing_key, message) for message in messages)
        return [PublishOutcome.CONFIRMED] * len(messages)

    harness.execute("UPDATE pending_messages SET due_at = due_at - :by", by=timedelta(seconds=seconds))
    resend_lost_events(harness.engine, grace_seconds=15, find_empty=find_empty, publish=publish)
    return sent


def count_pending_after_cleanup(harness):
    with harness.engine.begin() as connection:
        delete_processed_events(connection)
        delete_finished_messages(connection)
    return harness.value("SELECT count(*) FROM pending_messages")


def test_a_retried_event_is_resent_until_it_is_answered(harness, ingress, order):
    keep_failed(harness.engine, ingress, replace(order, attempt=6))
    assert resent_after(harness, 128) == [], "its retry may still come"
    assert resent_after(harness, 16, find_empty=lambda _queues: []) == [], "it may be in the backlog"
    [again] = resent_after(harness, 0)
    assert (again.queue_name, again.exchange, again.attempt) == (order.queue_name, order.exchange, 6)
    assert resent_after(harness, 0) == []
    assert resent_after(harness, 16) == [again]
    assert count_pending_after_cleanup(harness) == 1
    receive_orders(harness.transactions, ingress.authenticate(again))
    harness.run()
    assert [event.type for event in harness.emitted] == ["order.held"]
    assert count_pending_after_cleanup(harness) == 0
    assert resent_after(harness, 3_600) == []


def test_deferring_an_event_postpones_its_resend_and_keeps_its_exchange(harness, ingress, order):
    keep_failed(harness.engine, ingress, order)
    keep_deferred(harness.engine, [(replace(order, exchange=ROUTING_EXCHANGE), timedelta(seconds=60))])
    assert resent_after(harness, 60) == []
    [again] = resent_after(harness, 16)
    assert again.exchange == ROUTING_EXCHANGE
    assert len(ingress.authenticate(again)) == 1


def test_dead_lettered_event_is_not_resent(harness, ingress, order):
    keep_failed(harness.engine, ingress, order)
    dead = dead_letter_message(order, reason="gave up")
    record(harness.transactions, [received(dead_letter_queue(order.queue_name), dead)])
    assert resent_after(harness, 3_600) == []
    assert count_pending_after_cleanup(harness) == 0
    assert harness.value("SELECT count(*) FROM pending_events") == 1


@pytest.mark.parametrize(("is_sealed", "left"), [(True, 0), (False, 1)])
def test_pending_message_with_encrypted_content_is_deleted_after_seven_days(
    harness, ingress, order, is_sealed, left
):
    keep_failed(harness.engine, ingress, order)
    week_ago = "UPDATE pending_messages SET is_sealed = :sealed, stored_at = stored_at - interval '7 days'"
    harness.execute(week_ago, sealed=is_sealed)
    assert count_pending_after_cleanup(harness) == left


def test_deferral_gauge_shows_an_events_age_even_after_its_queue_catches_up(harness, order):
    with harness.backlog(order.queue_name):
        harness.send_buyer_requests(dispute_opened(harness.a_shop(), order_data(), dispute_id="d-1"))
    harness.execute("UPDATE pending_events SET first_seen_at = first_seen_at - interval '1 day'")
    with harness.engine.connect() as connection:
        assert read_deferred_seconds(connection)["event"] >= 86_400


@pytest.mark.matrix(keep=2)
@pytest.mark.parametrize("polls", [0, 3, 6, 7, 9])
def test_lost_bank_poll_is_replaced_and_keeps_its_backoff(make_harness, polls):
    bank = ScriptedBank(submit=[PENDING], find=[PENDING])
    harness = make_harness(bank)
    platform = harness.platform(harness.a_shop())
    seller = harness.a_seller(platform, available=100)
    harness.delayed.clear()
    harness.seller_withdraws(platform.withdraws(seller, 100))
    [instruction] = bank.submitted

    def is_polled_after(seconds):
        harness.execute(
            "UPDATE transfers SET sent_at = sent_at - :by, touched_at = touched_at - :by"
            " WHERE end_to_end_id = :id",
            by=timedelta(seconds=seconds),
            id=instruction.end_to_end_id,
        )
        bank.asked.clear()
        sweep(harness.transactions, grace_seconds=15, queue_depth=lambda _queue: 0, bank_seconds=15)
        harness.run()
        return instruction.end_to_end_id in bank.asked

    for _ in range(polls):
        assert not is_polled_after(harness.delayed[-1].delay_ms / 1000)
        harness.fire_timers("check_transfer")
    lost_ms = harness.delayed.pop().delay_ms
    assert not is_polled_after(lost_ms / 1000)
    assert is_polled_after(60)
    assert harness.delayed[-1].delay_ms >= lost_ms
