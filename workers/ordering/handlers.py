"""Defer commands and events until what reached the broker before them has been processed."""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Final
from uuid import UUID

from sqlalchemy import Connection

from accounting.journal.unit_of_work import UnitOfWork
from infra.messaging.commands import MAX_IDS, Command
from infra.messaging.inbox import find_seen
from infra.messaging.ingress import InboundEvent
from infra.rabbitmq.topology import (
    ESCROW_DISPUTE,
    PAYMENT_BANK,
    PAYMENT_INTAKE,
    PAYOUT_SELLER,
    QUEUE_OF_EVENT,
)
from ledger.references import comparable
from schemas.bank_debited import BankDebited
from schemas.bank_line import DebitKind
from workers.ordering import store
from workers.ordering.decisions import (
    Prerequisite,
    Readiness,
    decide_readiness,
    order_subject,
    retry_pause,
    seller_subject,
    subjects_of,
)
from workers.recovery.replay.store import is_replay_open

# The queues whose events other work waits for.
AWAITED_QUEUES: Final = (PAYMENT_INTAKE, PAYMENT_BANK, ESCROW_DISPUTE, PAYOUT_SELLER)


@dataclass(frozen=True, slots=True)
class Deferral:
    """An event that was left unprocessed; its message returns to the queue after `pause`."""

    event: InboundEvent
    pause: timedelta


def defer_commands(
    work: UnitOfWork,
    prerequisites: Mapping[UUID, Prerequisite],
    *,
    awaits: Sequence[str],
    queue: str,
    command: type[Command],
) -> set[UUID]:
    """
    Defer `command` for the ids whose prerequisite is not met, and return them. The relay sends it later.

    Call this before reading the rows that the awaited events change.
    """
    if not prerequisites:
        return set()
    processed_until = work.processed_until(awaits)
    subjects = {one.subject for one in prerequisites.values() if one.since <= processed_until}
    pending = store.find_pending_subjects(work.connection, subjects) if subjects else set()
    groups: dict[str | None, list[UUID]] = {}
    for id_, prerequisite in prerequisites.items():
        readiness = decide_readiness(prerequisite, processed_until=processed_until, pending=pending)
        if readiness is not Readiness.READY:
            subject = prerequisite.subject if readiness is Readiness.AWAITS_EVENT else None
            groups.setdefault(subject, []).append(id_)
    deferred = [
        store.DeferredCommand(
            queue, command.NAME, chunk, awaits, max(prerequisites[id_].since for id_ in chunk), subject
        )
        for subject, ids in groups.items()
        for chunk in (ids[start : start + MAX_IDS] for start in range(0, len(ids), MAX_IDS))
    ]
    if deferred:
        store.insert_deferred_commands(work.connection, deferred)
    return {id_ for one in deferred for id_ in one.ids}


class EventDeferrer:
    """
    Defers events that refer to something unknown, which an earlier event may be about to create.

    Create it before looking for what the events refer to: an earlier event that is processed in between must
    still count as unprocessed. `subjects` names, by event key, the earlier event that each one may need.
    """

    def __init__(self, work: UnitOfWork, subjects: Mapping[store.EventKey, str], *, awaits: str) -> None:
        self._work, self._subjects, self._awaits = work, subjects, awaits
        self._is_replaying = is_replay_open(work.connection)
        self._processed_until = work.processed_until([awaits])
        self._pending = store.find_pending_subjects(work.connection, set(subjects.values()))

    def defer(
        self, unknown: Sequence[InboundEvent], *, unfinished: Sequence[InboundEvent] = ()
    ) -> list[Deferral]:
        """
        Defer events and return them; the caller processes the others.

        Args:
            unknown: events that refer to nothing known; deferred while an earlier event may create it.
            unfinished: events whose earlier event has arrived, but whose effects are not all booked.
        """
        work, candidates = self._work, [*unknown, *unfinished]
        if not candidates:
            return []
        keys = {event.key for event in candidates}
        # A duplicate gets its first answer again, whatever has happened since.
        seen = find_seen(work.connection, keys)
        first_seen = dict.fromkeys(keys, work.now) | store.find_first_seen(work.connection, keys)
        waiting = [event for event in unknown if not self._is_ready(event, first_seen[event.key])]
        deferred = [event for event in (*waiting, *unfinished) if event.key not in seen]
        if deferred:
            rows = [_pending_event(work.connection, event, awaits=self._awaits) for event in deferred]
            store.save_pending_events(work.connection, rows)
        return [Deferral(event, retry_pause(work.now - first_seen[event.key])) for event in deferred]

    def _is_ready(self, event: InboundEvent, first_seen_at: datetime) -> bool:
        # The earlier event may have been lost in a restore. The replay keeps its own events in order.
        if self._is_replaying and not event.is_replayed:
            return False
        readiness = decide_readiness(
            Prerequisite(first_seen_at, self._subjects[event.key]),
            processed_until=self._processed_until,
            pending=self._pending,
        )
        return readiness is Readiness.READY


def leave_out(events: Sequence[InboundEvent], deferrals: Collection[Deferral]) -> list[InboundEvent]:
    """Return the events that are not deferred."""
    deferred = {id(deferral.event) for deferral in deferrals}
    return [event for event in events if id(event) not in deferred]


def leave_out_answered(connection: Connection, events: Sequence[InboundEvent]) -> list[InboundEvent]:
    """Drop the redelivered events that an earlier delivery has already processed with the same content."""
    seen = find_seen(connection, {event.key for event in events})
    return [
        event
        for event in events
        if event.key not in seen or seen[event.key].content_hash != event.content_hash
    ]


def record_failure(connection: Connection, events: Sequence[InboundEvent]) -> None:
    """Keep the events of a failed message pending, so that they block only their own orders and sellers."""
    seen = find_seen(connection, {event.key for event in events})
    rows = [_pending_event(connection, event, has_failed=True) for event in events if event.key not in seen]
    if rows := [row for row in rows if row.subjects]:
        store.save_pending_events(connection, rows)


def _pending_event(
    connection: Connection, event: InboundEvent, *, awaits: str | None = None, has_failed: bool = False
) -> store.PendingEvent:
    type_, data = event.envelope.type, event.data
    subjects = (
        _debited_subjects(connection, event.sender_id, data)
        if isinstance(data, BankDebited)
        else subjects_of(event.sender_id, data)
    )
    signature = event.message.signature if event.message else ""
    return store.PendingEvent(
        event.key, type_, QUEUE_OF_EVENT[type_], signature, subjects, awaits, has_failed
    )


def _debited_subjects(connection: Connection, bank_id: str, debit: BankDebited) -> list[str]:
    """Return the orders that a debit may reverse, and their sellers, from whom it would be clawed back."""
    if debit.kind not in {None, DebitKind.REVERSAL}:
        return []
    holds = store.find_debited_holds(
        connection, bank_id, reference=comparable(debit.bank_reference), takes_back=debit.takes_back
    )
    return sorted(
        {order_subject(shop_id, order_id) for shop_id, order_id, _ in holds}
        | {seller_subject(shop_id, seller_id) for shop_id, _, seller_id in holds if seller_id is not None}
    )
