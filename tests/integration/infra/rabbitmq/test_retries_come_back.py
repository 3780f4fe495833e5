"""
Every retry delay works for every consumed queue, on a real broker.

This vhost's delay queues run 50 times faster. Exchanges, names and bindings are the real ones.
"""

import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import closing
from dataclasses import replace
from uuid import UUID

import pytest
from msgspec import structs
from sqlalchemy import Engine, text

from accounting.journal.unit_of_work import Transactions
from holdfast.office.repair.quarantine.republishing import replayed_message
from holdfast.office.repair.quarantine.store import RecordFilter, lock_open
from infra.messaging.quarantine import quarantine_message
from infra.rabbitmq import declaring, topology
from infra.rabbitmq.exchange_names import DEAD_LETTER_EXCHANGE
from infra.rabbitmq.messages import Delivery, Outgoing, PublishOutcome, retry_message
from infra.rabbitmq.publisher import Publisher
from infra.rabbitmq.session import Session
from tests.integration.infra.rabbitmq.rabbitmq_support import (
    Poison,
    TryLater,
    WorkerHarness,
    send,
    wait_until,
)
from workers.relay.recorder import record

SECONDS = range(1, 82)
TIMES_FASTER = 50
TIMEOUT_SECONDS = 90.0
EVENT_QUEUES = [name for name, types in topology.WORK_QUEUES.items() if types]
AN_EVENT = '{"specversion":"1.0","id":"%s","source":"/shops/acme","type":"%s","data":{}}'


def _fast(queue: topology.Queue) -> topology.Queue:
    ttl_ms = queue.arguments.get("x-message-ttl")
    if not isinstance(ttl_ms, int):
        return queue
    return replace(queue, arguments={**queue.arguments, "x-message-ttl": max(1, ttl_ms // TIMES_FASTER)})


@pytest.fixture
def fast_url(fresh_url: str) -> str:
    wanted = topology.topology(1)
    declaring.declare(fresh_url, replace(wanted, queues=tuple(map(_fast, wanted.queues))))
    return fresh_url


@pytest.fixture
def publish(fast_url: str) -> Iterator[Callable[[Iterable[Outgoing]], None]]:
    with closing(Publisher(fast_url)) as publisher:

        def publish_all(messages: Iterable[Outgoing]) -> None:
            assert set(publisher.publish(list(messages), timeout_s=30)) == {PublishOutcome.CONFIRMED}

        yield publish_all


def _receive(url: str, queue: str, count: int) -> list[Delivery]:
    """Read `count` deliveries as a worker does."""
    arrived: list[Delivery] = []
    deadline = time.monotonic() + TIMEOUT_SECONDS
    with closing(Session(url, queue, 1_000)) as session:
        while len(arrived) < count:
            assert time.monotonic() < deadline, f"{len(arrived)} of {count} came to {queue}"
            session.pump(0.5)
            while session.delivered:
                received = session.delivered.popleft()
                arrived.append(_without_headers_of_the_broker(received.delivery))
                session.settle([received.tag])
        session.pump(0)
    return arrived


def _without_headers_of_the_broker(delivery: Delivery) -> Delivery:
    """Drop `x-death` and the other headers that the broker adds in delay queues."""
    headers = {name: value for name, value in delivery.headers.items() if not name.startswith("x-")}
    return structs.replace(delivery, headers=headers)


def _first_delivery(queue: str, number: int) -> Delivery:
    """Return a first delivery to a queue, with a unique body."""
    types = topology.WORK_QUEUES.get(queue)
    exchange = topology.DELIVER_EXCHANGE
    routing_key = queue
    headers = {}
    if types:
        exchange = topology.INBOUND_EXCHANGE
        routing_key = types[number % len(types)]
        headers = {"webhook-id": f"e-{number}", "webhook-signature": "v1a,AAAA"}
    elif queue in topology.RECORDED_QUEUES and queue != topology.ORPHANS_QUEUE:
        exchange = topology.UNROUTED_EXCHANGE if queue == topology.QUARANTINE_QUEUE else DEAD_LETTER_EXCHANGE
        headers = {
            "holdfast-queue": "payment.intake",
            "holdfast-reason": "why",
            "holdfast-exchange": topology.INBOUND_EXCHANGE,
            "holdfast-routing-key": "order.paid",
        }
    return Delivery(
        queue_name=queue,
        exchange=exchange,
        routing_key=routing_key,
        body=(AN_EVENT % (f"{queue}-{number}", routing_key)).encode(),
        content_type="application/cloudevents+json",
        headers=headers,
        attempt=number % 5,
    )


def test_retried_message_returns_unchanged_for_every_delay_and_queue(
    fast_url: str, publish: Callable[[Iterable[Outgoing]], None]
) -> None:
    """
    After some delays, such as 3, 6 or 9 seconds, a message arrives with the delay exchange's
    routing key. That must not cause it to be quarantined.
    """
    queues = [*topology.WORK_QUEUES, *topology.RECORDED_QUEUES]
    sent = {queue: [_first_delivery(queue, seconds) for seconds in SECONDS] for queue in queues}
    publish(
        retry_message(delivery, delay_ms=seconds * 1000)
        for deliveries in sent.values()
        for seconds, delivery in zip(SECONDS, deliveries, strict=True)
    )
    for queue, deliveries in sent.items():
        arrived = {delivery.body: delivery for delivery in _receive(fast_url, queue, len(SECONDS))}
        for first in deliveries:
            assert arrived[first.body] == structs.replace(first, attempt=first.attempt + 1)


def _record_quarantined(transactions: Transactions, url: str, count: int) -> None:
    record(transactions, _receive(url, topology.QUARANTINE_QUEUE, count))


def _replay_messages(engine: Engine) -> list[Outgoing]:
    """Return the messages that `holdfast quarantine replay` would publish for all open records."""
    with engine.begin() as connection:
        messages: list[Outgoing] = []
        after: UUID | None = None
        while records := lock_open(connection, RecordFilter(), after=after, limit=64):
            messages += map(replayed_message, records)
            after = records[-1].record_id
        connection.execute(text("DELETE FROM recorded_messages"))
    return messages


def _assert_arrive_unchanged(sent: Sequence[Delivery], url: str) -> None:
    for queue in EVENT_QUEUES:
        own = [delivery for delivery in sent if delivery.queue_name == queue]
        arrived = {delivery.body: delivery for delivery in _receive(url, queue, len(own))}
        for first in own:
            assert arrived[first.body] == structs.replace(first, attempt=0)


@pytest.mark.release
def test_message_quarantined_after_any_retry_delay_can_be_replayed(
    fast_url: str, publish: Callable[[Iterable[Outgoing]], None], engine: Engine
) -> None:
    transactions = Transactions(engine, after_commit=lambda _rows: None, grace_seconds=1)
    sent = [_first_delivery(queue, seconds) for queue in EVENT_QUEUES for seconds in SECONDS]
    publish(
        retry_message(delivery, delay_ms=seconds * 1000)
        for delivery, seconds in zip(sent, [*SECONDS] * len(EVENT_QUEUES), strict=True)
    )
    for queue in EVENT_QUEUES:
        publish(
            quarantine_message(delivery, "bad_signature", "a test")
            for delivery in _receive(fast_url, queue, len(SECONDS))
        )
    _record_quarantined(transactions, fast_url, len(sent))
    publish(_replay_messages(engine))
    _assert_arrive_unchanged(sent, fast_url)


@pytest.mark.release
def test_message_quarantined_with_a_delay_routing_key_can_be_replayed(
    fast_url: str, publish: Callable[[Iterable[Outgoing]], None], engine: Engine
) -> None:
    """
    An earlier version quarantined retried messages under their delay routing key. The test also
    covers messages that the earlier version replayed and that came back as unroutable.
    """
    transactions = Transactions(engine, after_commit=lambda _rows: None, grace_seconds=1)
    sent = [_first_delivery(queue, seconds) for queue in EVENT_QUEUES for seconds in SECONDS]
    keys = [
        retry_message(delivery, delay_ms=seconds * 1000).routing_key
        for delivery, seconds in zip(sent, [*SECONDS] * len(EVENT_QUEUES), strict=True)
    ]
    mistaken = [
        structs.replace(delivery, exchange="holdfast.delay.rung.0", routing_key=key)
        for delivery, key in zip(sent, keys, strict=True)
    ]
    for spoilt in (
        [quarantine_message(delivery, "routing_key_mismatch", "a test") for delivery in mistaken],
        [
            replace(
                quarantine_message(delivery, "", ""),
                exchange=topology.INBOUND_EXCHANGE,
                routing_key=delivery.routing_key,
            )
            for delivery in mistaken
        ],
    ):
        publish(spoilt)
        _record_quarantined(transactions, fast_url, len(sent))
        publish(_replay_messages(engine))
        _assert_arrive_unchanged(sent, fast_url)


@pytest.mark.release
@pytest.mark.parametrize("queue", ["payment.intake.XQ", "quarantine", "orphans"])
def test_dead_letter_that_cannot_be_stored_is_retried_beyond_the_attempt_limit(
    fast_url: str, queue: str
) -> None:
    """
    The dead-letter, quarantine and orphan queues have no dead-letter queue of their own, so giving
    up on a message would block its queue for ever.
    """
    tries: list[Delivery] = []

    def fail(deliveries: Sequence[Delivery]) -> None:
        tries.extend(deliveries)
        raise Poison if len(tries) % 2 else TryLater

    with WorkerHarness(fast_url, max_attempts=2).on(queue, fail, external=True):
        send(fast_url, "", queue, b"{}")
        wait_until(lambda: len(tries) >= 4)
    assert [delivery.attempt for delivery in tries[:4]] == [0, 1, 2, 3]
