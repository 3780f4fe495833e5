"""Ordering at the level of raw messages: when one can have arrived, and what it blocks if it fails."""

from collections.abc import Sequence
from datetime import datetime, timedelta

from msgspec import structs
from sqlalchemy import Engine

from infra.crypto.signatures import signature_headers
from infra.messaging.ingress import InboundEvent, Ingress, is_batch
from infra.messaging.queue_progress import NEVER, find_watermarks
from infra.messaging.signed_messages import has_sealed
from infra.rabbitmq.batches import longest_retry_ms
from infra.rabbitmq.exchange_names import INBOUND_EXCHANGE, ROUTING_EXCHANGE
from infra.rabbitmq.messages import DEAD_LETTER_SUFFIX, Delivery, Outgoing, deferred_message
from infra.rabbitmq.topology import WORK_QUEUES
from schemas.envelope import (
    BATCH_CONTENT_TYPE,
    ID_HEADER,
    SIGNATURE_HEADER,
    SINGLE_CONTENT_TYPE,
    TIMESTAMP_HEADER,
)
from workers.ordering import store
from workers.ordering.decisions import AWAITED_QUEUES
from workers.ordering.handlers import record_failure
from workers.ordering.message_store import PendingMessage, save_messages
from workers.ordering.replay_store import find_replay_position


def keep_pending(engine: Engine, ingress: Ingress, deliveries: Sequence[Delivery]) -> None:
    """Record the authentic events of failed messages and dead letters as pending, before they move on."""
    events = [event for delivery in deliveries for event in _authenticate(ingress, delivery)]
    if events:
        with engine.begin() as connection:
            record_failure(connection, events)


def keep_failed(engine: Engine, ingress: Ingress, delivery: Delivery) -> None:
    """Record a failed message and its events as pending, before it is retried or dead-lettered."""
    if events := _authenticate(ingress, delivery):
        delay = timedelta(milliseconds=longest_retry_ms(delivery.attempt))
        with engine.begin() as connection:
            record_failure(connection, events)
            # A dead letter that the relay failed to store has its copy already.
            if delivery.queue_name in AWAITED_QUEUES:
                save_messages(connection, [(_pending_message(delivery), delay)])


def keep_deferred(engine: Engine, deferred: Sequence[tuple[Delivery, timedelta]]) -> None:
    """Store messages whose events are pending already, before they wait in a delay queue for these times."""
    with engine.begin() as connection:
        save_messages(connection, [(_pending_message(delivery), pause) for delivery, pause in deferred])


def _pending_message(delivery: Delivery) -> PendingMessage:
    webhook_id, timestamp, signature = signature_headers(delivery.headers)
    return PendingMessage(
        queue=delivery.queue_name,
        type=delivery.routing_key,
        is_batch=is_batch(delivery),
        webhook_id=webhook_id,
        webhook_timestamp=timestamp,
        signature=signature,
        body=delivery.body,
        is_sealed=has_sealed([delivery.routing_key]),
        is_replayed=delivery.exchange == ROUTING_EXCHANGE,
        attempt=delivery.attempt,
    )


def resent_message(stored: PendingMessage) -> Outgoing:
    """Build a copy that arrives like a deferred message: events that are answered by then are dropped."""
    delivery = Delivery(
        queue_name=stored.queue,
        exchange=ROUTING_EXCHANGE if stored.is_replayed else INBOUND_EXCHANGE,
        routing_key=stored.type,
        body=stored.body,
        content_type=BATCH_CONTENT_TYPE if stored.is_batch else SINGLE_CONTENT_TYPE,
        headers={
            ID_HEADER: stored.webhook_id,
            TIMESTAMP_HEADER: stored.webhook_timestamp,
            SIGNATURE_HEADER: stored.signature,
        },
        attempt=stored.attempt,
    )
    return deferred_message(delivery, delay_ms=0)


def _authenticate(ingress: Ingress, delivery: Delivery) -> list[InboundEvent]:
    queue = delivery.queue_name.removesuffix(DEAD_LETTER_SUFFIX)
    if queue not in AWAITED_QUEUES:
        return []
    if queue == delivery.queue_name:
        return ingress.authenticate(delivery)
    return [
        event
        # A dead letter has lost its routing key. At most one type fits its body.
        for type_ in WORK_QUEUES[queue]
        for event in ingress.authenticate(structs.replace(delivery, queue_name=queue, routing_key=type_))
    ]


def earliest_arrivals(engine: Engine, deliveries: Sequence[Delivery]) -> list[datetime | None]:
    """
    Return the earliest time at which each unverified message can have reached the broker.

    The rule is that of `handlers.find_earliest_arrivals`. The queue of queries has no watermark: None.
    """
    if all(delivery.queue_name not in AWAITED_QUEUES for delivery in deliveries):
        return [None] * len(deliveries)
    with engine.begin() as connection:
        watermarks = find_watermarks(connection)
        of_pending = store.find_messages_arrived_after(connection, set(map(_signature, deliveries)))
        replay = find_replay_position(connection)

    def earliest(delivery: Delivery) -> datetime | None:
        if delivery.queue_name not in AWAITED_QUEUES:
            return None
        # Only a relay may publish to this exchange.
        if delivery.exchange == ROUTING_EXCHANGE and replay is not None:
            return replay.earliest_arrival(delivery.queue_name)
        return of_pending.get(_signature(delivery), watermarks.get(delivery.queue_name, NEVER))

    return list(map(earliest, deliveries))


def _signature(delivery: Delivery) -> str:
    """Return the untrusted signature header as text that the database accepts."""
    header = delivery.headers.get(SIGNATURE_HEADER)
    text = header.decode("latin-1") if isinstance(header, bytes | bytearray) else header
    return text if isinstance(text, str) and text.isascii() and text.isprintable() else ""
