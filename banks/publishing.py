"""Publishes a bank's bookings to Holdfast, retrying until the broker confirms each event."""

import random
import secrets
import threading
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Protocol

import msgspec
import structlog
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from infra.crypto.signatures import sign_v1a
from infra.rabbitmq.exchange_names import INBOUND_EXCHANGE
from infra.rabbitmq.messages import Outgoing, PublishOutcome
from infra.rabbitmq.publisher import Publisher
from schemas.envelope import (
    BATCH_CONTENT_TYPE,
    ID_HEADER,
    MAX_BATCH_EVENTS,
    MAX_BODY_BYTES,
    SINGLE_CONTENT_TYPE,
)

log = structlog.get_logger(__name__)

_IDLE_SECONDS = 30.0
_FIRST_PAUSE_SECONDS = 0.1
_LONGEST_PAUSE_SECONDS = 2.0
_PUBLISH_TIMEOUT_SECONDS = 10.0
# Messages in flight at once: enough to share the broker's disk flushes, few enough to hold in memory.
_MESSAGES_AHEAD = 16


@dataclass(frozen=True, slots=True)
class BankEvent:
    """One event; its id is derived from its content, so a re-published event has the same id."""

    id: str
    type: str
    time: str
    data: Mapping[str, object]


class EventSource(Protocol):
    """A source of booked events that the broker has not confirmed yet."""

    def wait(self, stopping: threading.Event, limit: int, timeout_s: float) -> Sequence[BankEvent]:
        """Return the oldest unconfirmed events, all of one type; empty on timeout."""

    def mark_published(self, events: Sequence[BankEvent], message_id: str) -> None:
        """Mark these events as confirmed by the broker; unmarked events are re-published."""


class EventPublisher:
    """Publishes unconfirmed events, oldest first, and retries indefinitely."""

    def __init__(self, feed: EventSource, publisher: Publisher, key: Ed25519PrivateKey, source: str) -> None:
        self._feed = feed
        self._publisher = publisher
        self._key = key
        self._source = source
        self._pause_seconds = _FIRST_PAUSE_SECONDS

    def run(self, stopping: threading.Event) -> None:
        while not stopping.is_set():
            self.publish_next(stopping)

    def publish_next(self, stopping: threading.Event) -> None:
        """Wait for events and publish them; pause if the broker does not confirm them."""
        events = self._feed.wait(stopping, MAX_BATCH_EVENTS * _MESSAGES_AHEAD, _IDLE_SECONDS)
        if not events or stopping.is_set():
            return
        if self._publish(events):
            if self._pause_seconds > _FIRST_PAUSE_SECONDS:
                log.info("statement_feed_resumed")
            self._pause_seconds = _FIRST_PAUSE_SECONDS
            return
        if self._pause_seconds == _FIRST_PAUSE_SECONDS:
            # Log once per outage, not once per retry.
            log.warning("statement_feed_waits_for_broker", waiting=len(events))
        stopping.wait(self._pause_seconds * random.uniform(0.5, 1.0))  # noqa: S311 - spreads load, no secret
        self._pause_seconds = min(self._pause_seconds * 2, _LONGEST_PAUSE_SECONDS)

    def _publish(self, events: Sequence[BankEvent]) -> bool:
        """Publish events of one type; return whether the broker confirmed all of them."""
        signed = [
            signed_batch
            for at in range(0, len(events), MAX_BATCH_EVENTS)
            for signed_batch in self._sign(events[at : at + MAX_BATCH_EVENTS])
        ]
        outcomes = self._publisher.publish(
            [message for _, message in signed], timeout_s=_PUBLISH_TIMEOUT_SECONDS
        )
        for (batch, message), outcome in zip(signed, outcomes, strict=True):
            if outcome is PublishOutcome.CONFIRMED:
                self._feed.mark_published(batch, str(message.headers[ID_HEADER]))
        return all(outcome is PublishOutcome.CONFIRMED for outcome in outcomes)

    def _sign(self, events: Sequence[BankEvent]) -> Iterator[tuple[Sequence[BankEvent], Outgoing]]:
        """Yield signed messages, each with its events; events that exceed one message's size are split up."""
        message = sign_events(events, self._source, self._key, datetime.now(UTC))
        if len(message.body) <= MAX_BODY_BYTES or len(events) == 1:
            yield events, message
            return
        half = len(events) // 2
        yield from self._sign(events[:half])
        yield from self._sign(events[half:])


def sign_events(events: Sequence[BankEvent], source: str, key: Ed25519PrivateKey, now: datetime) -> Outgoing:
    """Build one signed message from up to 256 events of one type: a single event, or a batch."""
    type_ = events[0].type
    documents = [
        {
            "specversion": "1.0",
            "id": event.id,
            "source": source,
            "type": event.type,
            "time": event.time,
            "datacontenttype": "application/json",
            "data": event.data,
        }
        for event in events
    ]
    if len(documents) == 1:
        webhook_id = events[0].id
        content_type = SINGLE_CONTENT_TYPE
        body = msgspec.json.encode(documents[0])
    else:
        webhook_id = secrets.token_hex(16)
        content_type = BATCH_CONTENT_TYPE
        body = msgspec.json.encode(documents)
    return Outgoing(
        exchange=INBOUND_EXCHANGE,
        routing_key=type_,
        body=body,
        content_type=content_type,
        headers=sign_v1a(key, webhook_id, int(now.timestamp()), body),
        message_id=webhook_id,
    )
