"""
Verify inbound messages: each raw delivery becomes authentic events or is quarantined.

Before a signature is verified, the only database access for a message is the cached lookup of its claimed
sender's keys.
"""

import time
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from datetime import datetime
from functools import cache

from msgspec import Struct, field, structs
from prometheus_client import Histogram

from infra.crypto.signatures import SignatureRefused, verify
from infra.keys.senders import SIGNED_AFTER_EXPIRY, KeyStore, SenderRecord
from infra.messaging.inbox import inbox_source
from infra.messaging.quarantine import Refusal, put_in_quarantine
from infra.messaging.signed_messages import SignedMessage
from infra.observability.metrics import INBOUND_WAIT_SECONDS, observe_repeated
from infra.rabbitmq.exchange_names import ROUTING_EXCHANGE
from infra.rabbitmq.messages import Delivery
from infra.rabbitmq.publisher import Publisher
from infra.rabbitmq.topology import PAYMENT_INTAKE, WORK_QUEUES
from ledger.ids import ShopId
from schemas.envelope import Envelope, MalformedMessage, parse_message
from schemas.event_data import AGENT_ID_PREFIXES, AGENT_SCOPE, EventData
from schemas.inbound import INBOUND, InvalidData, hash_of_raw, validate_data
from schemas.one_pass import FastOrder, read_orders_paid
from schemas.order_paid import OrderPaid
from schemas.reasons import QuarantineReason

# Attribute access on a model class is slow, so read these once.
_ORDER_PAID = OrderPaid.TYPE
_OF_ORDERS = OrderPaid.signing_scopes()

# As many senders as the key cache holds; only a valid signature adds an entry.
_MAX_LAST_KEYS = 10_000
# Refusals that another key of the sender might resolve.
_KEY_REFUSALS = frozenset({QuarantineReason.BAD_SIGNATURE, QuarantineReason.WRONG_SCOPE})

EarliestArrivals = Callable[[Sequence[Delivery]], Sequence[datetime | None]]


class ReadMessage(Struct, frozen=True, gc=False):
    """A well-formed inbound message whose signature is not verified yet.

    `orders` holds the envelopes' payloads if the one-pass parser read the message, else None.
    """

    sender: tuple[str, str]
    scopes: tuple[str, ...] | None
    envelopes: Sequence[Envelope]
    orders: Sequence[FastOrder] | None


def read_message(delivery: Delivery) -> ReadMessage | Refusal:
    """Return the parsed message if it is well-formed and correctly routed, or else the refusal."""
    if delivery.routing_key == _ORDER_PAID and delivery.queue_name == PAYMENT_INTAKE:
        parsed = read_orders_paid(delivery.body, delivery.content_type)
        if parsed is not None:
            return ReadMessage(parsed.envelopes[0].sender, _OF_ORDERS, parsed.envelopes, parsed.orders)
    try:
        envelopes = parse_message(delivery.body, delivery.content_type)
    except MalformedMessage as error:
        return Refusal(error.reason, error.detail)
    first = envelopes[0]
    model = INBOUND.get(first.type)
    if model is None:
        return Refusal(QuarantineReason.UNKNOWN_TYPE, f"unknown type {first.type}")
    misrouted = _check_route(delivery, first.type)
    if misrouted is not None:
        return misrouted
    sender = first.sender
    if sender[0] != ("bank" if model.SCOPE is None else "shop"):
        return Refusal(QuarantineReason.UNKNOWN_SENDER, f"{first.type} does not come from a {sender[0]}")
    return ReadMessage(sender, model.signing_scopes(), envelopes, None)


def _check_route(delivery: Delivery, type_: str) -> Refusal | None:
    """
    Return a refusal if the event arrived with the wrong routing key or on the wrong queue.

    RabbitMQ also copies a message to the keys in its CC and BCC headers, so a routing key that matches the
    type does not prove that the queue is right.
    """
    if delivery.routing_key != type_:
        return Refusal(QuarantineReason.ROUTING_KEY_MISMATCH, f"routing key is not the type {type_}")
    if type_ not in WORK_QUEUES[delivery.queue_name]:
        return Refusal(QuarantineReason.WRONG_QUEUE, f"{delivery.queue_name} does not accept {type_}")
    return None


class InboundEvent(Struct, frozen=True, gc=False):
    """
    One authentic event.

    `sender_id` is the shop or bank that signed it. `content_hash` distinguishes a duplicate from different
    content. `message` is the signed message that carried it, shared by all events of a batch. `is_replayed`
    is set if a relay published it again after a data loss; orders never need it. `is_agent` is set if the
    seller page's key signed it, on the shop's behalf.
    """

    sender_id: str
    sender_active: bool
    envelope: Envelope
    data: EventData | FastOrder | InvalidData
    content_hash: bytes
    message: SignedMessage | None = None
    is_replayed: bool = False
    is_agent: bool = False

    @property
    def shop_id(self) -> ShopId:
        """The id of the sending shop, for an event type that only shops send."""
        return ShopId(self.sender_id)

    def data_as[Data](self, model: type[Data]) -> Data:
        """Return the data of an event whose type the caller knows."""
        if not isinstance(self.data, model):
            raise TypeError(f"{self.envelope.type} is not {model.__name__}")
        return self.data

    @property
    def subject_id(self) -> str:
        """The business id, such as the order's, that a rejection names if the event's `data` is invalid."""
        return (self.data.subject_id if isinstance(self.data, InvalidData) else None) or ""

    @property
    def key(self) -> tuple[str, str]:
        """The deduplication key: see `infra.messaging.inbox`."""
        envelope = self.envelope
        return inbox_source(envelope.source, envelope.type), envelope.id


class _Batch(Struct, frozen=True):
    """
    A batch of deliveries that are verified together.

    All arrived before `came_before` (monotonic clock); `now` is the verification time. `sent` holds the queue
    and signing second of each message on its first attempt.
    """

    came_before: float
    now: datetime
    sent: list[tuple[str, int]] = field(default_factory=list)


class Ingress:
    """
    Verifies deliveries as docs/reference/contract.md says: returns authentic events, quarantines the rest.

    `now` returns the database's time, used to check timestamps and keys: a worker's clock may be wrong.
    `earliest_arrivals` returns the earliest time at which each delivery can have reached the broker, or None
    if that is not tracked. A key that has expired since then still verifies it.
    """

    def __init__(
        self,
        keys: KeyStore,
        publisher: Publisher,
        *,
        max_age_seconds: int,
        max_ahead_seconds: int,
        publish_timeout_seconds: float,
        now: Callable[[], datetime],
        earliest_arrivals: EarliestArrivals = lambda deliveries: [None] * len(deliveries),
    ) -> None:
        self._keys = keys
        self._publisher = publisher
        self._max_age_seconds = max_age_seconds
        self._max_ahead_seconds = max_ahead_seconds
        self._publish_timeout_seconds = publish_timeout_seconds
        self._now = now
        self._earliest_arrivals = earliest_arrivals
        # The key that last verified a signature, by sender and scope.
        self._last_key_ids: dict[tuple[tuple[str, str], tuple[str, ...] | None], str] = {}

    def admit(self, deliveries: Sequence[Delivery]) -> list[InboundEvent]:
        """
        Return the authentic events of these deliveries, in order; put the rest into quarantine first.

        Raises:
            QuarantineUnavailable: the broker did not confirm; try the deliveries again.
            SQLAlchemyError: a sender's keys or the time cannot be read from the database.
        """
        batch = _Batch(time.monotonic(), self._now())
        admitted = self._admit_each(deliveries, batch)
        for (queue_name, timestamp), messages in Counter(batch.sent).items():
            # A sender's clock may be ahead of ours.
            waited = max(0.0, batch.now.timestamp() - timestamp)
            observe_repeated(_wait_of(queue_name), waited, times=messages)
        return admitted

    def authenticate(self, delivery: Delivery) -> list[InboundEvent]:
        """Return the events of a delivery if it is authentic, else none; quarantine nothing."""
        read = read_message(delivery)
        if isinstance(read, Refusal):
            return []
        [verdict] = self._verify_each([(delivery, read)], _Batch(time.monotonic(), self._now()))
        return [] if isinstance(verdict, Refusal) else verdict

    def _verify_each(
        self, read: Sequence[tuple[Delivery, ReadMessage | Refusal]], batch: _Batch
    ) -> list[list[InboundEvent] | Refusal]:
        # One batched lookup, so any number of forged sender names costs one query.
        senders = self._keys.senders(
            {message.sender for _, message in read if isinstance(message, ReadMessage)}
        )
        verdicts = [
            message if isinstance(message, Refusal) else self._verify(delivery, message, senders, batch)
            for delivery, message in read
        ]
        return self._verify_again(read, verdicts, senders, batch)

    def _admit_each(self, deliveries: Sequence[Delivery], batch: _Batch) -> list[InboundEvent]:
        """Return the authentic events, in order; put the rest into quarantine first."""
        verdicts = self._verify_each([(delivery, read_message(delivery)) for delivery in deliveries], batch)
        admitted: list[InboundEvent] = []
        refused: list[tuple[Delivery, Refusal]] = []
        for delivery, verdict in zip(deliveries, verdicts, strict=True):
            if isinstance(verdict, Refusal):
                refused.append((delivery, verdict))
                continue
            for event in verdict:
                if isinstance(event.data, InvalidData) and not _can_be_answered(event):
                    detail = f"event {event.envelope.id}: {event.data.detail}"
                    signed_by = event.envelope.source.removeprefix("/")
                    refused.append((delivery, Refusal(QuarantineReason.UNREADABLE_ID, detail, signed_by)))
                else:
                    admitted.append(event)
        put_in_quarantine(self._publisher, refused, timeout_seconds=self._publish_timeout_seconds)
        return admitted

    def _verify_again(
        self,
        read: Sequence[tuple[Delivery, ReadMessage | Refusal]],
        verdicts: list[list[InboundEvent] | Refusal],
        senders: Mapping[tuple[str, str], SenderRecord],
        batch: _Batch,
    ) -> list[list[InboundEvent] | Refusal]:
        """
        Re-verify messages that no cached key matches, against the keys registered when they arrived.

        A key may be newer than the cache, or have expired while the message waited, and quarantine is final.
        The whole batch costs a few queries, and no signature is checked against the same keys twice.
        """
        if not any(isinstance(verdict, Refusal) for verdict in verdicts):
            return verdicts
        unmatched = {
            position: message
            for position, ((_, message), verdict) in enumerate(zip(read, verdicts, strict=True))
            if isinstance(message, ReadMessage)
            and isinstance(verdict, Refusal)
            and verdict.reason in _KEY_REFUSALS
        }
        if not unmatched:
            return verdicts
        fresh = self._keys.senders_since(
            {message.sender for message in unmatched.values()}, batch.came_before
        )
        verdicts = list(verdicts)
        rotated: list[tuple[int, Delivery, ReadMessage, SenderRecord]] = []
        for position, message in unmatched.items():
            delivery, _ = read[position]
            sender = fresh.get(message.sender)
            if sender != senders[message.sender]:
                verdicts[position] = self._verify(delivery, message, fresh, batch)
            if isinstance(verdicts[position], Refusal) and sender and sender.expired:
                rotated.append((position, delivery, message, sender))
        arrivals = self._earliest_arrivals([delivery for _, delivery, _, _ in rotated]) if rotated else ()
        for (position, delivery, message, sender), arrived_after in zip(rotated, arrivals, strict=True):
            if arrived_after is not None:
                events = self._verify_with_expired(delivery, message, sender, arrived_after, batch)
                verdicts[position] = events or verdicts[position]
        return verdicts

    def _verify_with_expired(
        self,
        delivery: Delivery,
        read: ReadMessage,
        sender: SenderRecord,
        arrived_after: datetime,
        batch: _Batch,
    ) -> list[InboundEvent]:
        """Return the events of a message that may have arrived before its key expired; else none."""
        valid = {key.key_id: (key, until) for key, until in sender.expired if arrived_after < until}
        if not valid:
            return []
        then = SenderRecord(sender.active, tuple(key for key, _ in valid.values()))
        events = self._verify(delivery, read, {read.sender: then}, batch)
        if isinstance(events, Refusal) or (message := events[0].message) is None:
            return []
        _, until = valid[message.key_id]
        return events if message.timestamp <= (until + SIGNED_AFTER_EXPIRY).timestamp() else []

    def _verify(
        self,
        delivery: Delivery,
        read: ReadMessage,
        senders: Mapping[tuple[str, str], SenderRecord],
        batch: _Batch,
    ) -> list[InboundEvent] | Refusal:
        """Return a message's authentic events, and record its queue and the time it was sent."""
        kind, sender_id = read.sender
        sender = senders.get(read.sender)
        if sender is None:
            return Refusal(QuarantineReason.UNKNOWN_SENDER, f"{kind} {sender_id} is not registered")
        last_key_id = self._last_key_ids.get((read.sender, read.scopes))
        try:
            verified = verify(
                body=delivery.body,
                headers=delivery.headers,
                keys=sender.keys,
                now=batch.now,
                max_age_s=self._max_age_seconds,
                max_ahead_s=self._max_ahead_seconds,
                scopes=read.scopes,
                first_key=last_key_id,
            )
        except SignatureRefused as error:
            return Refusal(error.reason, error.detail, f"{kind}s/{sender_id}" if error.signed else "")
        if verified.key.key_id != last_key_id:
            self._remember_key(read, verified.key.key_id)
        is_agent = AGENT_SCOPE in verified.key.scopes
        if refusal := _check_ids(delivery, read.envelopes, verified.webhook_id, is_agent=is_agent):
            return replace(refusal, signed_by=f"{kind}s/{sender_id}")
        if delivery.attempt == 0:
            # A retry's time in a delay lane does not count as waiting for a worker.
            batch.sent.append((delivery.queue_name, verified.timestamp))
        message = SignedMessage(
            webhook_id=verified.webhook_id,
            timestamp=verified.timestamp,
            signature=verified.header,
            key_id=verified.key.key_id,
            body=delivery.body,
        )
        if read.orders is not None:
            return [
                InboundEvent(
                    sender_id=sender_id,
                    sender_active=sender.active,
                    envelope=envelope,
                    data=order,
                    content_hash=order.content_hash(),
                    message=message,
                )
                for envelope, order in zip(read.envelopes, read.orders, strict=True)
            ]
        events = [_event(sender_id, sender, envelope, message) for envelope in read.envelopes]
        # Only a relay may publish to this exchange.
        is_replayed = delivery.exchange == ROUTING_EXCHANGE
        if is_replayed or is_agent:
            return [structs.replace(event, is_replayed=is_replayed, is_agent=is_agent) for event in events]
        return events

    def _remember_key(self, read: ReadMessage, key_id: str) -> None:
        """Try this key first for the sender's next message with the same scopes."""
        if len(self._last_key_ids) >= _MAX_LAST_KEYS:
            self._last_key_ids.clear()
        self._last_key_ids[read.sender, read.scopes] = key_id


def _check_ids(
    delivery: Delivery, envelopes: Sequence[Envelope], webhook_id: str, *, is_agent: bool
) -> Refusal | None:
    """Return a refusal if an authentic message has an id that its signer may not use."""
    if len(envelopes) == 1 and webhook_id != envelopes[0].id and not is_batch(delivery):
        return Refusal(QuarantineReason.WEBHOOK_ID_MISMATCH, "webhook-id is not the event's id")
    for envelope in envelopes if is_agent else ():
        withdrawal_id = envelope.data.get("withdrawal_id") if isinstance(envelope.data, dict) else None
        ids = (envelope.id, withdrawal_id) if isinstance(withdrawal_id, str) else (envelope.id,)
        if not all(id_.startswith(AGENT_ID_PREFIXES) for id_ in ids):
            prefixes = " or ".join(AGENT_ID_PREFIXES)
            detail = f"the ids of a key of scope agent begin with {prefixes}"
            return Refusal(QuarantineReason.WRONG_SCOPE, detail)
    return None


@cache
def _wait_of(queue_name: str) -> Histogram:
    """Return the queue's histogram; cached, because the label lookup costs as much as an observation."""
    return INBOUND_WAIT_SECONDS.labels(queue_name)


def _can_be_answered(event: InboundEvent) -> bool:
    data = event.data
    return INBOUND[event.envelope.type].REJECTED is not None and not (
        isinstance(data, InvalidData) and data.subject_id is None
    )


def is_batch(delivery: Delivery) -> bool:
    return (delivery.content_type or "").split(";", 1)[0].strip().lower().endswith("-batch+json")


def _event(sender_id: str, sender: SenderRecord, envelope: Envelope, message: SignedMessage) -> InboundEvent:
    data = validate_data(envelope.type, envelope.data)
    if isinstance(data, InvalidData):
        content_hash = hash_of_raw(envelope.type, envelope.data)
    else:
        content_hash = data.content_hash()
    return InboundEvent(
        sender_id=sender_id,
        sender_active=sender.active,
        envelope=envelope,
        data=data,
        content_hash=content_hash,
        message=message,
    )
