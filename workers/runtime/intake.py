"""Deduplicate and validate every inbound event before its business rules run."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import NamedTuple
from uuid import UUID

from sqlalchemy import Connection

from accounting.journal.unit_of_work import UnitOfWork
from infra.messaging.asked_again import copy_id
from infra.messaging.inbox import Arrival, Seen, change_answers, inbox_source, register_arrivals
from infra.messaging.ingress import InboundEvent
from infra.messaging.recorded_messages import record_refused_event
from infra.messaging.signed_messages import has_sealed, write_signed_messages
from ledger.ids import key_id, new_id
from schemas.disputes import DisputeOpened
from schemas.inbound import INBOUND, InvalidData
from schemas.notices import NoticeReported
from schemas.order_updates import OrderPostponed
from schemas.outgoing_data import OutgoingData
from schemas.reasons import Reason
from workers.refusals import Refused

_ALLOWED_WHILE_SUSPENDED = frozenset({DisputeOpened.TYPE, OrderPostponed.TYPE, NoticeReported.TYPE})

# Builds the reply that refuses an event; None where the sender gets no reply (banks).
Rejection = Callable[[InboundEvent, Reason, str], OutgoingData | None]


class Known(NamedTuple):
    """The record under a business key: the event that created it, and the first field that differs."""

    event_id: str
    field: str | None


# Looks up the record under a valid event's business key; None if there is none.
FindKnown = Callable[[Connection, InboundEvent], Known | None]


def nothing_known(_connection: Connection, _event: InboundEvent) -> None:
    """Return None; the `find_known` callback for event types that create no row."""


def first_difference(known: Mapping[str, object], received: Mapping[str, object]) -> str | None:
    """Return the first field whose value in `received` differs from `known`."""
    return next((name for name, value in known.items() if received[name] != value), None)


def deduplicate_events(
    work: UnitOfWork,
    events: Sequence[InboundEvent],
    *,
    answer_ids: Callable[[Sequence[InboundEvent]], Iterable[UUID | None]],
    rejection: Rejection,
    preceding_events: Callable[[UUID], Iterable[UUID]] = lambda _answer_id: (),
    duplicates: list[InboundEvent] | None = None,
    find_known: FindKnown = nothing_known,
    answers_later: Callable[[InboundEvent], bool] = lambda _duplicate: False,
) -> list[InboundEvent]:
    """
    Record events in the inbox and return those that are new and valid; answer the others.

    `answer_ids` names the event that answers each valid one, now or later; None where there is none.

    A duplicate gets the original answer again under the original id, with the events that preceded that
    answer (`preceding_events`, by answer id). A known id with different content is refused, as
    is data that violates the schema. Valid duplicates are appended to `duplicates`, unless `answers_later`
    takes them over. Each `(source, id)` may occur only once per call.
    """
    valid = [event for event in events if not isinstance(event.data, InvalidData)]
    arrivals = _arrivals(valid, answer_ids(valid))
    if len(valid) < len(events):
        invalid = [event for event in events if isinstance(event.data, InvalidData)]
        arrivals += _arrivals(invalid, map(invalid_id, invalid))
    proof_id = new_id() if events and events[0].message is not None else None
    known = register_arrivals(
        work.connection, arrivals, now=work.now, proof_id=proof_id, optimistic=work.optimistic
    )
    if proof_id is not None:
        _keep_messages(
            work, proof_id, [event for event in events if event.key not in known] if known else events
        )
    if not known and len(valid) == len(events):
        return valid
    for event in events:
        seen = known.get(event.key)
        if seen is None:
            _refuse_if_invalid(work, event, rejection)
        elif (seen.type, seen.content_hash) != (event.envelope.type, event.content_hash):
            detail = f"id {event.envelope.id} {describe_conflict(_name_field(work, event, seen, find_known))}"
            refuse(work, event, conflict_id(event), Reason.CONFLICTING_DUPLICATE, detail, rejection=rejection)
        elif not answers_later(event):
            if seen.answer_id is not None:
                answers = [*preceding_events(seen.answer_id), seen.answer_id]
                # This event may itself have repeated another event's request, so re-publish its copies too.
                work.emit_again([*answers, *(copy_id(id_, event.envelope.id) for id_ in answers)])
            if duplicates is not None and not isinstance(event.data, InvalidData):
                duplicates.append(event)
    return [event for event in valid if event.key not in known]


def _keep_messages(work: UnitOfWork, proof_id: UUID, events: Sequence[InboundEvent]) -> None:
    """Store the signed messages of new events as proof; duplicates store nothing."""
    messages = [event.message for event in events if event.message is not None]
    if messages:
        write_signed_messages(
            work.connection,
            proof_id,
            # A batch message holds many events; store it once.
            {id(message): message for message in messages}.values(),
            events=len(messages),
            is_sealed=has_sealed({event.envelope.type for event in events}),
            now=work.now,
        )


def refuse(
    work: UnitOfWork,
    event: InboundEvent,
    event_id: UUID,
    reason: Reason,
    detail: str,
    *,
    rejection: Rejection,
) -> None:
    """
    Send a rejection that changes nothing, and is therefore `reply_only`.

    If the sender gets no replies, record the event for the operator.
    """
    answer = rejection(event, reason, detail)
    if answer is None:
        record_refused_event(work.connection, event.envelope, reason=reason, detail=detail, now=work.now)
    elif "reply_only" in type(answer).model_fields:
        work.emit(event_id, event.shop_id, answer.model_copy(update={"reply_only": True}))
    else:
        work.emit(event_id, event.shop_id, answer)


def refuse_keeping_key(
    work: UnitOfWork, refusals: Sequence[tuple[InboundEvent, Refused]], rejection: Rejection
) -> None:
    """Refuse new events without using up their business keys; only a repeat of the same event is refused."""
    for event, refused in refusals:
        refuse(work, event, invalid_id(event), refused.reason, refused.detail, rejection=rejection)
    change_answers(work.connection, {event.key: invalid_id(event) for event, _ in refusals})


def refuse_conflicts(
    work: UnitOfWork, events: Sequence[InboundEvent], rejection: Rejection, find_known: FindKnown
) -> None:
    """Refuse events whose business key is known with other content; repeats get this refusal again."""
    for event in events:
        known = find_known(work.connection, event)
        key = INBOUND[event.envelope.type].SUBJECT
        detail = f"{key} {getattr(event.data, key)} {describe_conflict(known.field if known else None)}"
        refuse(work, event, conflict_id(event), Reason.CONFLICTING_DUPLICATE, detail, rejection=rejection)
    change_answers(work.connection, {event.key: conflict_id(event) for event in events})


def describe_conflict(field: str | None) -> str:
    """Return the end of a conflict message, naming the field that differs; the caller prefixes the id."""
    return f"was already received with different {field or 'content'}"


def _name_field(work: UnitOfWork, event: InboundEvent, seen: Seen, find_known: FindKnown) -> str:
    """Name the field in which an event differs from the original with its id; the inbox has only a hash."""
    if seen.type != event.envelope.type:
        return "type"
    if isinstance(event.data, InvalidData):
        return "data"
    known = find_known(work.connection, event)
    if known is not None and known.event_id == event.envelope.id and known.field is not None:
        return known.field
    # The original had another business key, or left no record to compare with: it was rejected, or a repeat.
    return "content; send a new or corrected request under a new id"


def conflict_id(event: InboundEvent) -> UUID:
    """Derive the rejection id for a conflicting event, so that repeats of it get the same rejection."""
    envelope = event.envelope
    return key_id("conflict", envelope.source, envelope.id, envelope.type, event.content_hash.hex())


def invalid_id(event: InboundEvent) -> UUID:
    """Derive the rejection id for an invalid event from its source, id and content hash."""
    return key_id("invalid", event.envelope.source, event.envelope.id, event.content_hash.hex())


def _refuse_if_invalid(work: UnitOfWork, event: InboundEvent, rejection: Rejection) -> None:
    if isinstance(event.data, InvalidData):
        may_send = event.sender_active or event.envelope.type in _ALLOWED_WHILE_SUSPENDED
        reason = Reason.INVALID_DATA if may_send else Reason.SHOP_SUSPENDED
        refuse(work, event, invalid_id(event), reason, event.data.detail, rejection=rejection)


def _arrivals(events: Sequence[InboundEvent], answer_ids: Iterable[UUID | None]) -> list[Arrival]:
    return [
        Arrival(
            source=inbox_source(event.envelope.source, event.envelope.type),
            event_id=event.envelope.id,
            type=event.envelope.type,
            content_hash=event.content_hash,
            answer_id=answer_id,
        )
        for event, answer_id in zip(events, answer_ids, strict=True)
    ]
