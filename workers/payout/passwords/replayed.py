"""
Give a request that waits for a replay the place of its first arrival.

A request can be booked before the replay reaches it: it was queued during the outage, or it was lost and its
shop has sent it again. The replay republishes the first message with its id, and that ends the wait.
"""

from collections.abc import Callable, Sequence
from datetime import UTC, datetime

from accounting.journal.unit_of_work import UnitOfWork
from infra.crypto.sealed import Opener
from infra.messaging.inbox import find_arrived
from infra.messaging.ingress import InboundEvent
from infra.rabbitmq.topology import PAYOUT_PASSWORD
from workers.messages import CheckPassword
from workers.payout.passwords import repeats, store
from workers.payout.passwords.sealed_requests import SealedRequest, check_sealed


def first_signed_at(event: InboundEvent) -> datetime | None:
    """Return the time of a replayed event's signature; None for a new event."""
    if not event.is_replayed or event.message is None:
        return None
    return datetime.fromtimestamp(event.message.timestamp, UTC)


def admit_held(work: UnitOfWork, events: Sequence[InboundEvent], opener: Callable[[], Opener]) -> None:
    """Have the held attempts checked that answer replayed events. Call it after `deduplicate_events`."""
    replayed = [event for event in events if event.is_replayed]
    if not replayed:
        return
    seen = find_arrived(work.connection, {event.key: event.envelope.type for event in replayed})
    # Of several events with one answer, the first counts.
    firsts = {
        answer_id: event
        for event in reversed(replayed)
        if event.key in seen and (answer_id := seen[event.key].answer_id)
    }
    held = store.lock_held_attempts(work.connection, firsts)
    for attempt in held:
        event = firsts[attempt.answer_id]
        store.mark_replayed(work.connection, attempt.attempt_id, signed_at=first_signed_at(event))
        if seen[event.key].content_hash == event.content_hash:
            _restore_content(work, attempt, event, opener)
    work.command_for_each(
        PAYOUT_PASSWORD, [attempt.attempt_id for attempt in held], lambda ids: CheckPassword(attempt_ids=ids)
    )


def _restore_content(
    work: UnitOfWork, attempt: store.Attempt, first: InboundEvent, opener: Callable[[], Opener]
) -> None:
    """Check the first message's ciphertext: a later one may hold another password or account."""
    request = first.data
    if not isinstance(request, SealedRequest) or request.sealed is None or request.sealed == attempt.sealed:
        return
    if check_sealed(opener, request, shop_id=first.shop_id, event_id=first.envelope.id) is not None:
        return
    sealed_id = attempt.sealed_id and repeats.sealed_id(first)
    store.replace_sealed(work.connection, attempt.attempt_id, request.sealed, sealed_id=sealed_id)
    if attempt.sealed_id is not None:
        repeats.queue_comparison(work, first, attempt.answer_id, attempt.sealed_id, attempt.sealed)
