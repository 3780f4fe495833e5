"""
Give a request that waits for a replay the place of its first arrival.

A request can be booked before the replay reaches it: it was queued during the outage, or it was lost and its
shop has sent it again. The replay republishes the first message with its id, and that ends the wait.
"""

from collections.abc import Callable, Sequence
from datetime import UTC, datetime
from uuid import UUID

from accounting.journal.unit_of_work import UnitOfWork
from infra.crypto.sealed import Opener
from infra.messaging.inbox import find_arrived
from infra.messaging.ingress import InboundEvent
from infra.rabbitmq.topology import PAYOUT_PASSWORD
from workers.messages import CheckPassword
from workers.payout.identity.passwords import repeats, store
from workers.payout.identity.passwords.sealed_requests import GuardedRequest, SealedRequest, check_sealed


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
    firsts: dict[UUID, InboundEvent] = {}
    for event in reversed(replayed):
        answer_id = seen[event.key].answer_id if event.key in seen else None
        if answer_id is not None:
            firsts[answer_id] = event
    admitted: list[UUID] = []
    for attempt in store.lock_held_attempts(work.connection, firsts):
        first = firsts[attempt.answer_id]
        sealed = _find_sealed(first, opener) if seen[first.key].content_hash == first.content_hash else None
        if sealed is None:
            # Another request has reused the id, and must not gain an earlier place by that.
            store.mark_passed_over(work.connection, attempt.attempt_id)
            continue
        store.mark_replayed(work.connection, attempt.attempt_id, signed_at=first_signed_at(first))
        _restore_content(work, attempt, first, sealed)
        admitted.append(attempt.attempt_id)
    work.command_for_each(PAYOUT_PASSWORD, admitted, lambda ids: CheckPassword(attempt_ids=ids))


def _find_sealed(event: InboundEvent, opener: Callable[[], Opener]) -> str | None:
    """Return a password request's ciphertext; None if it is invalid, or the event is of another kind."""
    request = event.data
    if not isinstance(request, SealedRequest):
        return None
    problem = check_sealed(opener, request, shop_id=event.shop_id, event_id=event.envelope.id)
    return None if problem else request.sealed


def _restore_content(
    work: UnitOfWork, attempt: store.PasswordAttempt, first: InboundEvent, sealed: str
) -> None:
    """Check the first message's ciphertext and signature, and treat another ciphertext as its repeat."""
    signature = first.data.passkey_signature if isinstance(first.data, GuardedRequest) else None
    if (sealed, signature) == (attempt.sealed, attempt.passkey_signature):
        return
    sealed_id = attempt.sealed_id and repeats.sealed_id(first)
    store.replace_sealed(
        work.connection, attempt.attempt_id, sealed, sealed_id=sealed_id, signature=signature
    )
    if attempt.sealed_id is not None and sealed != attempt.sealed:
        repeats.queue_comparison(work, first, attempt.answer_id, attempt.sealed_id, attempt.sealed)
