"""Read the events in the stream's messages, each with what the database has made of it."""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime
from hashlib import sha256
from typing import Final, NamedTuple
from uuid import UUID

from sqlalchemy import Connection

from accounting.amounts import money
from infra.messaging.inbox import inbox_source
from infra.messaging.ingress import InboundEvent
from infra.messaging.signed_messages import SEALED_TYPES
from infra.rabbitmq.kept_inbound import KeptMessage
from ledger.states import AttemptState
from schemas.disputes import DisputeResolved, RefundPart, RefundRequested
from schemas.envelope import Envelope, MalformedMessage, parse_message
from schemas.event_data import EventData
from schemas.inbound import INBOUND, InvalidData, hash_of_raw, validate_data
from schemas.reasons import Reason
from schemas.withdrawal_requested import WithdrawalRequested
from workers.escrow.disputes.refunds import refund_key_of
from workers.payout.identity.passwords import repeats
from workers.payout.ids import end_to_end_id_of, payout_id_of
from workers.recovery.replay import outcome_store as store
from workers.recovery.replay.decisions import (
    Booking,
    Key,
    Outcome,
    StreamEvent,
    Summary,
    business_keys,
    id_key,
)
from workers.recovery.replay.outcome_store import AttemptRow, InboxRow

# The fields that tell operators whom an event concerns.
_SHOWN: Final = (
    "order_id", "withdrawal_id", "dispute_id", "refund_id", "loss_id", "credit_id", "statement_line",
    "statement_id", "settlement_id", "seller_id", "destination_id", "schedule_id", "status",
)  # fmt: skip
_PARTS: Final = ("splits", "refunds", "shares")
_MOST_PARTS: Final = 5
# Any request with the same cleartext is rejected for these on arrival, unless an operator's action is lost.
_WHATEVER_IS_SEALED: Final = frozenset({Reason.LOCKED, Reason.SHOP_SUSPENDED, Reason.SELLER_ERASED})


class Unparsed(NamedTuple):
    """An event whose data is not validated yet; `is_repeated` if its message has its id more than once."""

    message: KeptMessage
    place: int
    envelope: Envelope
    is_repeated: bool

    @property
    def id(self) -> Key:
        return id_key(inbox_source(self.envelope.source, self.envelope.type), self.envelope.id)

    @property
    def keys(self) -> tuple[Key, ...]:
        return tuple(business_keys(self.envelope.source, self.envelope.type, self.envelope.data))


def split_messages(messages: Sequence[KeptMessage]) -> Iterator[Unparsed]:
    """Yield the events of known types. They are not authenticated: a key may have been revoked since."""
    for message in messages:
        try:
            envelopes = parse_message(message.delivery.body, message.delivery.content_type)
        except MalformedMessage:
            continue
        copies = Counter(envelope.id for envelope in envelopes)
        for place, envelope in enumerate(envelopes):
            if envelope.type in INBOUND:
                yield Unparsed(message, place, envelope, is_repeated=copies[envelope.id] > 1)


@dataclass(frozen=True, slots=True)
class Examined:
    """
    An event with its outcome.

    `needs_comparison` is set if another ciphertext was accepted under its id, and no payout worker has
    compared the two yet.
    """

    message: KeptMessage
    event: InboundEvent
    in_stream: StreamEvent
    rejection: Mapping[str, str] | None
    needs_comparison: bool


class _Evidence(NamedTuple):
    """What the inbox does not show: which ciphertext was booked, and which of a bank's events was refused."""

    attempts: Mapping[UUID, AttemptRow]
    bodies: set[tuple[UUID, str]]
    refused: set[tuple[tuple[str, str], bytes]]


class LostPeriod(NamedTuple):
    """The restore point, and the time from which newer events have waited for the lost ones."""

    since: datetime
    ordered_since: datetime


def examine(connection: Connection, events: Sequence[Unparsed], period: LostPeriod) -> list[Examined]:
    """Return the events whose id was not booked by the restore point, with their outcomes."""
    since = period.since
    rows = store.find_inbox_rows(connection, [_inbox_key(unparsed) for unparsed in events])
    found: list[tuple[Unparsed, InboundEvent, InboxRow | None]] = []
    for unparsed in events:
        row = rows.get(_inbox_key(unparsed))
        if row is None or row.received_at > since:
            found.append((unparsed, _validate(unparsed.envelope), row))
    with_sealed = [(event, row) for _, event, row in found if row and event.envelope.type in SEALED_TYPES]
    attempt_ids = {
        id_
        for event, row in with_sealed
        for id_ in (_attempt_id(event, row), repeats.sealed_id(event))
        if id_
    }
    has_banks = any(INBOUND[event.envelope.type].REJECTED is None for _, event, _ in found)
    refused = store.find_refused_bank_events(connection, since=since) if has_banks else ()
    evidence = _Evidence(
        store.find_attempts(connection, attempt_ids),
        store.find_booked_bodies(connection, {row.proof_id for _, row in with_sealed if row.proof_id}),
        {(event.key, event.content_hash) for event in map(_validate, refused)},
    )
    return [_examine(unparsed, event, row, evidence, period) for unparsed, event, row in found]


def _validate(envelope: Envelope) -> InboundEvent:
    data = validate_data(envelope.type, envelope.data)
    content_hash = (
        hash_of_raw(envelope.type, envelope.data) if isinstance(data, InvalidData) else data.content_hash()
    )
    return InboundEvent(
        sender_id=envelope.sender[1],
        sender_active=True,
        envelope=envelope,
        data=data,
        content_hash=content_hash,
    )


def _inbox_key(event: Unparsed) -> tuple[str, str]:
    return event.id.source, event.envelope.id


def _attempt_id(event: InboundEvent, row: InboxRow) -> UUID | None:
    if isinstance(event.data, WithdrawalRequested):
        return repeats.first_attempt_id(payout_id_of(event.shop_id, event.data.withdrawal_id))
    return row.answer_id and repeats.first_attempt_id(row.answer_id)


def _examine(
    unparsed: Unparsed, event: InboundEvent, row: InboxRow | None, evidence: _Evidence, period: LostPeriod
) -> Examined:
    outcome = Outcome.ABSENT
    booking = None
    is_own = None
    if row is not None:
        attempt_id = _attempt_id(event, row) if event.envelope.type in SEALED_TYPES else None
        attempt = evidence.attempts.get(attempt_id) if attempt_id else None
        is_own = (row.type, row.content_hash) == (event.envelope.type, event.content_hash)
        if is_own and event.envelope.type in SEALED_TYPES and isinstance(event.data, EventData):
            is_own = _is_ciphertext_booked(unparsed, event, row, attempt, evidence)
        is_refused = (event.key, event.content_hash) in evidence.refused
        outcome = _outcome(row, is_refused=is_refused) if is_own else Outcome.ID_TAKEN
        is_decided_later = attempt is not None and not isinstance(event.data, WithdrawalRequested)
        booking = Booking(
            row.type,
            attempt.decided_at if attempt and is_decided_later else row.received_at,
            row.answer_id,
            is_answer_earlier=row.answered_at is not None and row.answered_at <= period.since,
            is_out_of_order=row.received_at < period.ordered_since,
            is_checked=attempt is not None,
            is_replayed=attempt is not None and attempt.is_replayed,
        )
    secrets = [getattr(event.data, name, None) for name in sorted(EventData.NO_CONTENT)]
    in_stream = StreamEvent(
        position=(unparsed.message.offset, unparsed.place),
        id=unparsed.id,
        keys=unparsed.keys if isinstance(event.data, EventData) else (),
        summary=_summarize(event),
        content_hash=event.content_hash,
        sealed_hash=sha256(repr(secrets).encode()).digest(),
        outcome=outcome,
        booking=booking,
    )
    needs_comparison = row is not None and is_own is None
    return Examined(
        message=unparsed.message,
        event=event,
        in_stream=in_stream,
        rejection=row.rejection if row else None,
        needs_comparison=needs_comparison,
    )


def _outcome(row: InboxRow, *, is_refused: bool) -> Outcome:
    if row.rejection is None:
        return Outcome.CONFLICT if is_refused else Outcome.BOOKED
    return Outcome.CONFLICT if row.rejection["reason"] == Reason.CONFLICTING_DUPLICATE else Outcome.REJECTED


def _is_ciphertext_booked(
    unparsed: Unparsed, event: InboundEvent, row: InboxRow, attempt: AttemptRow | None, evidence: _Evidence
) -> bool | None:
    """
    Return whether the row under a request's id stands for its `sealed` content; None if that is not known.

    The row has the request's content hash, which leaves `sealed` out.
    """
    if attempt is not None and attempt.is_replayed:
        # The payout worker has replaced the ciphertext by that of the first message.
        return True
    body_hash = sha256(unparsed.message.delivery.body).hexdigest()
    if (row.proof_id, body_hash) in evidence.bodies and not unparsed.is_repeated:
        return True
    if row.rejection is not None:
        return attempt is None and row.rejection["reason"] in _WHATEVER_IS_SEALED
    # Earlier releases stored no comparisons. Of the other types only a verdict has more than a password
    # inside `sealed`, and whoever can send it can replace its name at any time.
    sealed_id = repeats.sealed_id(event)
    if sealed_id is None or attempt is None or attempt.sealed_id in {None, sealed_id}:
        return True
    comparison = evidence.attempts.get(sealed_id)
    if comparison is None or comparison.decided_at is None:
        return None
    return comparison.state is AttemptState.ACCEPTED


def _summarize(event: InboundEvent) -> Summary:
    """Describe an event by its ids and amounts, without personal data."""
    type_ = event.envelope.type
    data = event.data
    if not isinstance(data, EventData):
        return Summary(type_, event.envelope.id, "invalid data")
    values = dict(data)
    shown = [f"{name} {values[name]}" for name in _SHOWN if values.get(name)]
    currency = values.get("currency")
    if "amount" in values and currency:
        shown.append(money(values["amount"], currency))
    parts = [part for name in _PARTS for part in values.get(name) or ()]
    shown += [
        f"{money(part.amount, currency) if currency else f'{part.amount} minor units'} of {part.seller_id}"
        + (f" with a fee of {part.fee}" if isinstance(part, RefundPart) and part.fee is not None else "")
        for part in parts[:_MOST_PARTS]
    ]
    if len(parts) > _MOST_PARTS:
        shown.append(f"{len(parts) - _MOST_PARTS} more sellers")
    if values.get("new_period"):
        shown.append("with a new period")
    return Summary(type_, event.envelope.id, ", ".join(shown), _transfer_id(event))


def _transfer_id(event: InboundEvent) -> str | None:
    match event.data:
        case WithdrawalRequested(withdrawal_id=withdrawal_id):
            return end_to_end_id_of(payout_id_of(event.shop_id, withdrawal_id))
        case RefundRequested(refund_id=refund_id):
            return refund_key_of(event.shop_id, "refund", refund_id).hex
        case DisputeResolved(dispute_id=dispute_id, refunds=refunds) if refunds:
            return refund_key_of(event.shop_id, "dispute", dispute_id).hex
        case _:
            return None
