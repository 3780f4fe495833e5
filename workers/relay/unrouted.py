"""
Authentic events that reached the quarantine only because their queue or its binding was missing.

Their senders did nothing wrong. So each blocks its own order or seller, like a failed event, and is published
again until its queue takes it.
"""

from collections.abc import Sequence
from dataclasses import replace
from typing import Final

import structlog
from msgspec import structs
from sqlalchemy import Engine

from infra.messaging.ingress import Ingress
from infra.messaging.recorded_messages import close_records, find_unrouted_queues, lock_unrouted
from infra.postgres.polling import poll
from infra.postgres.states import RecordState
from infra.rabbitmq.exchange_names import ROUTING_EXCHANGE
from infra.rabbitmq.messages import (
    QUEUE_HEADER,
    REASON_HEADER,
    SIGNED_BY_HEADER,
    Delivery,
    Outgoing,
    PublishOutcome,
    retry_message,
)
from infra.rabbitmq.queue_depth import QueueDepth
from infra.rabbitmq.topology import QUARANTINE_QUEUE, QUEUE_OF_EVENT
from workers.ordering.decisions import AWAITED_QUEUES
from workers.ordering.messages import keep_pending
from workers.runtime.process import WorkerProcess

log = structlog.get_logger(__name__)

INTERVAL_SECONDS: Final = 2.0
# Bounds the bodies in memory, which may be a megabyte each.
_AT_ONCE: Final = 64


def keep_unrouted_pending(engine: Engine, ingress: Ingress, deliveries: Sequence[Delivery]) -> list[Delivery]:
    """List authentic, unrouted events as pending; return all deliveries, with those labelled as such."""
    labelled = list(deliveries)
    routed = []
    for position, delivery in enumerate(deliveries):
        queue = QUEUE_OF_EVENT.get(delivery.routing_key)
        if (
            delivery.queue_name != QUARANTINE_QUEUE
            or REASON_HEADER in delivery.headers
            or queue not in AWAITED_QUEUES
        ):
            continue
        as_routed = structs.replace(delivery, queue_name=queue)
        if events := ingress.authenticate(as_routed):
            routed.append(as_routed)
            labels = {QUEUE_HEADER: queue, SIGNED_BY_HEADER: events[0].envelope.source.removeprefix("/")}
            labelled[position] = structs.replace(delivery, headers={**delivery.headers, **labels})
    keep_pending(engine, ingress, routed)
    return labelled


def publish_again(process: WorkerProcess) -> bool:
    """Publish recorded, unrouted events whose queue exists again; return whether more may be waiting."""
    queues = poll(process.engine, find_unrouted_queues)
    if not queues:
        return False
    existing = [look.queue for look in QueueDepth(str(process.settings.broker_url)).look(queues)]
    with process.engine.begin() as connection:
        # If one comes back, the recorder waits for this lock and then reopens its record.
        found = lock_unrouted(connection, existing, limit=_AT_ONCE)
        outcomes = process.publisher.publish(
            list(map(_again, found.values())), timeout_s=process.settings.publish_timeout_seconds
        )
        sent = [
            id_ for id_, outcome in zip(found, outcomes, strict=True) if outcome is PublishOutcome.CONFIRMED
        ]
        close_records(connection, sent, state=RecordState.REPLAYED)
    if sent:
        log.info("unrouted_published_again", count=len(sent))
    return len(sent) == _AT_ONCE


def _again(delivery: Delivery) -> Outgoing:
    """Copy a message as a retry, by an exchange that quarantines it again if it is still unroutable."""
    retry = retry_message(delivery, delay_ms=0, counted=False)
    return replace(retry, exchange=ROUTING_EXCHANGE, routing_key=delivery.routing_key)
