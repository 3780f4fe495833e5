"""
Verify inbound messages: each raw delivery becomes authentic events or is quarantined.

Before a signature is verified, the only database access for a message is the cached lookup of its claimed
sender's keys.
"""

import time
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from datetime import datetime
from functools import cache, partial

from msgspec import Struct, field
from prometheus_client import Histogram

from infra.keys.senders import KeyStore, SenderRecord
from infra.messaging.inbox import inbox_source
from infra.messaging.message_reading import OF_ORDERS, ORDER_PAID, ReadMessage, read_message
from infra.messaging.quarantine import Refusal, put_in_quarantine
from infra.messaging.signed_messages import SignedMessage
from infra.observability.metrics import INBOUND_WAIT_SECONDS, observe_alike
from infra.rabbitmq.messages import (
    Delivery,
)
from infra.rabbitmq.publisher import Publisher
from infra.rabbitmq.topology import PAYMENT_INTAKE
from infra.security.hmac_verifier import HmacVerifier
from infra.security.signatures import (
    HMAC_MARK,
    Scheme,
    SignatureRefused,
    verify,
)
from ledger.ids import ShopId
from schemas.envelope import SIGNATURE_HEADER, SINGLE_CONTENT_TYPE, Envelope
from schemas.event_data import EventData
from schemas.inbound import INBOUND, InvalidData, hash_of_raw, validate_data
from schemas.one_pass import OrdersRead, UsualOrder, read_single_orders
from schemas.reasons import QuarantineReason

# As many senders as the key cache holds; only a valid signature adds an entry.
_MAX_FITTED = 10_000
_NOBODY = SenderRecord(active=False, keys=())
# Refusals that another key of the sender might resolve.
_OF_KEYS = frozenset({QuarantineReason.BAD_SIGNATURE, QuarantineReason.WRONG_SCOPE})


class InboundEvent(Struct, frozen=True, gc=False):
    """
    One authentic event.

    `sender_id` is the shop or bank that signed it. `content_hash` distinguishes a duplicate from different
    content. `message` is the signed message that carried it, shared by all events of a batch.
    """

    sender_id: str
    sender_active: bool
    envelope: Envelope
    data: EventData | UsualOrder | InvalidData
    content_hash: bytes
    message: SignedMessage | None = None

    @property
    def shop_id(self) -> ShopId:
        """The sender, of an event that only shops send."""
        return ShopId(self.sender_id)

    @property
    def subject_id(self) -> str:
        """The id that a reply names, where `data` itself is not valid."""
        return (self.data.subject_id if isinstance(self.data, InvalidData) else None) or ""

    @property
    def key(self) -> tuple[str, str]:
        """The deduplication key: see `infra.messaging.inbox`."""
        envelope = self.envelope
        return inbox_source(envelope.source, envelope.type), envelope.id


class _Shop(Struct, frozen=True, gc=False):
    """A sender as the fast path needs it; `verifier` is of its most likely HMAC key for orders, if any."""

    shop_id: str
    active: bool
    verifier: HmacVerifier | None


class _Intake(Struct, frozen=True):
    """
    A batch of deliveries that are verified together.

    All arrived before `came_before` (monotonic clock); `now` is the verification time. `sent` holds the queue
    and signing second of each message on its first attempt. `unknown` holds the senders that were looked up
    and are not registered.
    """

    came_before: float
    now: datetime
    sent: list[tuple[str, int]] = field(default_factory=list)
    unknown: set[tuple[str, str]] = field(default_factory=set)


class Ingress:
    """
    Verifies deliveries as docs/message-flow.md describes: returns authentic events, quarantines the rest.

    `now` returns the database's time, used to check timestamps and keys: a worker's clock may be wrong.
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
    ) -> None:
        self._keys = keys
        self._publisher = publisher
        self._max_age_seconds = max_age_seconds
        self._max_ahead_seconds = max_ahead_seconds
        self._publish_timeout_seconds = publish_timeout_seconds
        self._now = now
        # The key that last verified a signature, by sender and scope.
        self._fitted: dict[tuple[tuple[str, str], str | None], str] = {}

    def admit(self, deliveries: Sequence[Delivery]) -> list[InboundEvent]:
        """
        Return the authentic events of these deliveries, in order; put the rest into quarantine first.

        Raises:
            QuarantineUnavailable: the broker did not confirm; try the deliveries again.
            SQLAlchemyError: a sender's keys or the time cannot be read from the database.
        """
        batch = _Intake(time.monotonic(), self._now())
        usual = self._admit_usual_orders(deliveries, batch)
        if len(usual) == len(deliveries):
            admitted = list(usual.values())
        else:
            others = [delivery for position, delivery in enumerate(deliveries) if position not in usual]
            of_others = iter(self._admit_each(others, batch))
            admitted = [
                event
                for position in range(len(deliveries))
                for event in ((usual[position],) if position in usual else next(of_others))
            ]
        for (queue_name, timestamp), messages in Counter(batch.sent).items():
            # A sender's clock may be ahead of ours.
            waited = max(0.0, batch.now.timestamp() - timestamp)
            observe_alike(_wait_of(queue_name), waited, times=messages)
        return admitted

    def _admit_usual_orders(self, deliveries: Sequence[Delivery], batch: _Intake) -> dict[int, InboundEvent]:
        """
        Admit single orders that are certainly valid and signed by one HMAC; return them by position.

        This fast path refuses nothing. `_admit_each` checks the rest; it would admit these at twice the cost.
        """
        candidates = [
            position
            for position, delivery in enumerate(deliveries)
            if delivery.routing_key == ORDER_PAID
            and delivery.queue_name == PAYMENT_INTAKE
            and delivery.content_type == SINGLE_CONTENT_TYPE
            and delivery.attempt == 0
            and isinstance(signature := delivery.headers.get(SIGNATURE_HEADER), str)
            and signature.startswith(HMAC_MARK)
        ]
        shops: dict[str, _Shop] = {}
        admitted: dict[int, InboundEvent] = {}
        waiting: list[tuple[list[int], OrdersRead]] = []
        for found, read in read_single_orders([deliveries[position].body for position in candidates]):
            positions = [candidates[index] for index in found]
            names = _new_senders(read.envelopes, shops)
            cached = self._keys.cached_senders(names.values()) if names else {}
            if len(cached) < len(names):
                waiting.append((positions, read))
                continue
            # Verify at once, while the messages are still in the processor's cache.
            shops |= self._shops_of(names, cached, batch)
            admitted |= _verify_orders(deliveries, positions, read, shops)
        if waiting:
            names = _new_senders((one for _, read in waiting for one in read.envelopes), shops)
            senders = self._keys.senders(names.values())
            batch.unknown.update(set(names.values()) - senders.keys())
            shops |= self._shops_of(names, senders, batch)
            for positions, read in waiting:
                admitted |= _verify_orders(deliveries, positions, read, shops)
            admitted = dict(sorted(admitted.items()))
        batch.sent.extend(
            [(PAYMENT_INTAKE, one.message.timestamp) for one in admitted.values() if one.message]
        )
        return admitted

    def _shops_of(
        self,
        names: Mapping[str, tuple[str, str]],
        senders: Mapping[tuple[str, str], SenderRecord],
        batch: _Intake,
    ) -> dict[str, _Shop]:
        """Prepare the verification of these senders' orders; by source, as `names` is."""
        verifier_of = partial(
            HmacVerifier, now=batch.now, max_age_s=self._max_age_seconds, max_ahead_s=self._max_ahead_seconds
        )
        shops: dict[str, _Shop] = {}
        for source, name in names.items():
            sender, fitted = senders.get(name, _NOBODY), self._fitted.get((name, OF_ORDERS))
            keys = [
                key for key in sender.keys if key.scheme is Scheme.HMAC_SHA256 and OF_ORDERS in key.scopes
            ]
            key = max(keys, key=lambda key: key.key_id == fitted, default=None)
            shops[source] = _Shop(name[1], sender.active, None if key is None else verifier_of(key))
        return shops

    def _admit_each(self, deliveries: Sequence[Delivery], batch: _Intake) -> list[list[InboundEvent]]:
        """Return the authentic events of each delivery; put the rest into quarantine first."""
        read = [(delivery, read_message(delivery)) for delivery in deliveries]
        # One batched lookup, so any number of forged sender names costs one query.
        senders = self._keys.senders(
            {one.sender for _, one in read if isinstance(one, ReadMessage)} - batch.unknown
        )
        verdicts = [
            one if isinstance(one, Refusal) else self._judge(delivery, one, senders, batch)
            for delivery, one in read
        ]
        admitted: list[list[InboundEvent]] = []
        refused: list[tuple[Delivery, Refusal]] = []
        for delivery, verdict in zip(
            deliveries, self._judge_again(read, verdicts, senders, batch), strict=True
        ):
            admitted.append([])
            if isinstance(verdict, Refusal):
                refused.append((delivery, verdict))
                continue
            for event in verdict:
                if isinstance(event.data, InvalidData) and not _can_be_answered(event):
                    detail = f"event {event.envelope.id}: {event.data.detail}"
                    signed_by = event.envelope.source.removeprefix("/")
                    refused.append((delivery, Refusal(QuarantineReason.UNREADABLE_ID, detail, signed_by)))
                else:
                    admitted[-1].append(event)
        put_in_quarantine(self._publisher, refused, timeout_seconds=self._publish_timeout_seconds)
        return admitted

    def _judge_again(
        self,
        read: "Sequence[tuple[Delivery, ReadMessage | Refusal]]",
        verdicts: "list[list[InboundEvent] | Refusal]",
        senders: Mapping[tuple[str, str], SenderRecord],
        batch: _Intake,
    ) -> "list[list[InboundEvent] | Refusal]":
        """
        Re-verify messages that no cached key matches, against the keys registered when they arrived.

        A key may be newer than the cache, and quarantine is final. The whole batch costs one query, and no
        signature is verified twice if the sender's keys are unchanged.
        """
        if not any(isinstance(verdict, Refusal) for verdict in verdicts):
            return verdicts
        doubted = {
            position: one
            for position, ((_, one), verdict) in enumerate(zip(read, verdicts, strict=True))
            if isinstance(one, ReadMessage) and isinstance(verdict, Refusal) and verdict.reason in _OF_KEYS
        }
        if not doubted:
            return verdicts
        fresh = self._keys.senders_since({one.sender for one in doubted.values()}, batch.came_before)
        return [
            self._judge(read[position][0], doubted[position], fresh, batch)
            if position in doubted
            and fresh.get(doubted[position].sender) != senders[doubted[position].sender]
            else verdict
            for position, verdict in enumerate(verdicts)
        ]

    def _judge(
        self,
        delivery: Delivery,
        read: ReadMessage,
        senders: Mapping[tuple[str, str], SenderRecord],
        batch: _Intake,
    ) -> list[InboundEvent] | Refusal:
        """Return a message's authentic events, and record its queue and the time it was sent."""
        kind, sender_id = read.sender
        sender = senders.get(read.sender)
        if sender is None:
            return Refusal(QuarantineReason.UNKNOWN_SENDER, f"{kind} {sender_id} is not registered")
        fitted = self._fitted.get((read.sender, read.scope))
        try:
            verified = verify(
                body=delivery.body,
                headers=delivery.headers,
                keys=sender.keys,
                now=batch.now,
                max_age_s=self._max_age_seconds,
                max_ahead_s=self._max_ahead_seconds,
                scope=read.scope,
                first_key=fitted,
            )
        except SignatureRefused as error:
            return Refusal(error.reason, error.detail, f"{kind}s/{sender_id}" if error.signed else "")
        if verified.key.key_id != fitted:
            if len(self._fitted) >= _MAX_FITTED:
                self._fitted.clear()
            self._fitted[read.sender, read.scope] = verified.key.key_id
        envelopes = read.envelopes
        if len(envelopes) == 1 and verified.webhook_id != envelopes[0].id and not _is_batch(delivery):
            return Refusal(
                QuarantineReason.WEBHOOK_ID_MISMATCH,
                "webhook-id is not the event's id",
                f"{kind}s/{sender_id}",
            )
        if delivery.attempt == 0:
            # A retry's time in a delay lane does not count as waiting for a worker.
            batch.sent.append((delivery.queue_name, verified.timestamp))
        message = SignedMessage(
            verified.webhook_id, verified.timestamp, verified.header, verified.key.key_id, delivery.body
        )
        if read.orders is not None:
            return [
                InboundEvent(sender_id, sender.active, envelope, order, order.content_hash(), message)
                for envelope, order in zip(envelopes, read.orders, strict=True)
            ]
        return [_event(sender_id, sender, envelope, message) for envelope in envelopes]


def _new_senders(envelopes: Iterable[Envelope], shops: Mapping[str, _Shop]) -> dict[str, tuple[str, str]]:
    """Return, by source, the senders of these envelopes that are not among `shops`."""
    by_source = {one.source: one for one in envelopes}
    return {source: one.sender for source, one in by_source.items() if source not in shops}


def _verify_orders(
    deliveries: Sequence[Delivery], positions: Sequence[int], read: OrdersRead, shops: Mapping[str, _Shop]
) -> dict[int, InboundEvent]:
    """Return, by position, the events of the orders whose signature fits."""
    admitted: dict[int, InboundEvent] = {}
    for position, envelope, order in zip(positions, read.envelopes, read.orders, strict=True):
        shop, delivery = shops[envelope.source], deliveries[position]
        headers, body, verifier = delivery.headers, delivery.body, shop.verifier
        if verifier is not None and (timestamp := verifier.verify(envelope.id, headers, body)) is not None:
            message = SignedMessage(
                envelope.id, timestamp, str(headers[SIGNATURE_HEADER]), verifier.key_id, body
            )
            admitted[position] = InboundEvent(
                shop.shop_id, shop.active, envelope, order, order.content_hash(), message
            )
    return admitted


@cache
def _wait_of(queue_name: str) -> Histogram:
    """Return the queue's histogram; cached, because the label lookup costs as much as an observation."""
    return INBOUND_WAIT_SECONDS.labels(queue_name)


def _can_be_answered(event: InboundEvent) -> bool:
    data = event.data
    return INBOUND[event.envelope.type].REJECTED is not None and not (
        isinstance(data, InvalidData) and data.subject_id is None
    )


def _is_batch(delivery: Delivery) -> bool:
    return (delivery.content_type or "").split(";", 1)[0].strip().lower().endswith("-batch+json")


def _event(sender_id: str, sender: SenderRecord, envelope: Envelope, message: SignedMessage) -> InboundEvent:
    data = validate_data(envelope.type, envelope.data)
    return InboundEvent(
        sender_id=sender_id,
        sender_active=sender.active,
        envelope=envelope,
        data=data,
        content_hash=hash_of_raw(envelope.type, envelope.data)
        if isinstance(data, InvalidData)
        else data.content_hash(),
        message=message,
    )
