"""Defer commands and events until what reached the broker before them has been processed."""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from uuid import UUID

from sqlalchemy import Connection

from accounting.journal.unit_of_work import UnitOfWork
from infra.messaging.commands import MAX_IDS, InternalCommand
from infra.messaging.inbox import find_seen
from infra.messaging.ingress import InboundEvent
from infra.messaging.queue_progress import NEVER, find_watermarks
from infra.messaging.signed_messages import has_sealed
from infra.rabbitmq.topology import QUEUE_OF_EVENT
from workers.ordering import store
from workers.ordering.decisions import AWAITED_QUEUES as AWAITED_QUEUES  # noqa: PLC0414 - exported
from workers.ordering.decisions import Prerequisite, Readiness, decide_readiness, retry_pause
from workers.ordering.replay_store import find_replay_position, is_replay_open
from workers.ordering.subjects import find_subjects


@dataclass(frozen=True, slots=True)
class Deferral:
    """An event that was left unprocessed; its message returns to the queue after `pause`."""

    event: InboundEvent
    pause: timedelta


class CommandDeferrer:
    """
    Defers commands until the queues `awaits` are processed far enough and their subjects are not blocked.

    Create it before reading the rows that the awaited events change, with every subject that may be needed.
    """

    def __init__(self, work: UnitOfWork, subjects: Collection[str], *, awaits: Sequence[str]) -> None:
        self._work = work
        self._awaits = awaits
        self._processed_until = work.processed_until(awaits)
        self._pending = store.find_pending_subjects(work.connection, subjects)

    def defer(
        self, prerequisites: Mapping[UUID, Prerequisite], *, queue: str, command: type[InternalCommand]
    ) -> set[UUID]:
        """Defer `command` for the ids whose prerequisite is not met, and return them. The relay sends it."""
        groups: dict[str | None, list[UUID]] = {}
        for id_, prerequisite in prerequisites.items():
            readiness = decide_readiness(
                prerequisite, processed_until=self._processed_until, pending=self._pending
            )
            if readiness is not Readiness.READY:
                subject = prerequisite.subject if readiness is Readiness.AWAITS_EVENT else None
                groups.setdefault(subject, []).append(id_)
        deferred = []
        for subject, ids in groups.items():
            for start in range(0, len(ids), MAX_IDS):
                chunk = ids[start : start + MAX_IDS]
                deferred.append(
                    store.DeferredCommand(
                        queue=queue,
                        command=command.NAME,
                        ids=chunk,
                        awaits=self._awaits,
                        since=max(prerequisites[id_].since for id_ in chunk),
                        subject=subject,
                    )
                )
        if deferred:
            store.insert_deferred_commands(self._work.connection, deferred)
        return {id_ for deferred_command in deferred for id_ in deferred_command.ids}


def defer_commands(
    work: UnitOfWork,
    prerequisites: Mapping[UUID, Prerequisite],
    *,
    awaits: Sequence[str],
    queue: str,
    command: type[InternalCommand],
) -> set[UUID]:
    """Use a `CommandDeferrer` once. Call this before reading the rows that the awaited events change."""
    if not prerequisites:
        return set()
    deferrer = CommandDeferrer(
        work, {prerequisite.subject for prerequisite in prerequisites.values()}, awaits=awaits
    )
    return deferrer.defer(prerequisites, queue=queue, command=command)


class EventDeferrer:
    """
    Defers events that refer to something unknown, which an earlier event may be about to create.

    Create it before looking for what the events refer to: an earlier event that is processed in between must
    still count as unprocessed. `subjects` names, by event key, the earlier event that each one may need.
    With `awaits_replay`, a new event also waits while lost events are being replayed.
    """

    def __init__(
        self,
        work: UnitOfWork,
        subjects: Mapping[store.EventKey, str],
        *,
        awaits: str,
        awaits_replay: bool = True,
    ) -> None:
        self._work = work
        self._subjects = subjects
        self._awaits = awaits
        self._is_replaying = awaits_replay and is_replay_open(work.connection)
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
        work = self._work
        candidates = [*unknown, *unfinished]
        if not candidates:
            return []
        keys = {event.key for event in candidates}
        # A duplicate gets its first answer again, whatever has happened since.
        seen = find_seen(work.connection, keys)
        first_seen = dict.fromkeys(keys, work.now) | store.find_first_seen(work.connection, keys)
        waiting = [event for event in unknown if not self._is_ready(event, first_seen[event.key])]
        deferred = [event for event in (*waiting, *unfinished) if event.key not in seen]
        if deferred:
            after = min(
                work.now, work.processed_until({QUEUE_OF_EVENT[event.envelope.type] for event in deferred})
            )
            rows = [_pending_event(work.connection, event, after, awaits=self._awaits) for event in deferred]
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
    """
    Drop the redelivered events that an earlier delivery has already processed with the same content.

    A replayed password request stays: a copy that was booked meanwhile may be waiting for it.
    """
    seen = find_seen(connection, {event.key for event in events})
    return [
        event
        for event in events
        if event.key not in seen
        or seen[event.key].content_hash != event.content_hash
        or (event.is_replayed and has_sealed([event.envelope.type]))
    ]


def find_earliest_arrivals(
    work: UnitOfWork, events: Sequence[InboundEvent]
) -> dict[store.EventKey, datetime]:
    """
    Return the earliest time at which each unprocessed event can have reached the broker.

    Had an event arrived before its queue's watermark, it would be processed or pending. A replayed event
    first arrived after the time that the replay has reached.
    """
    if not events:
        return {}
    watermark = work.processed_until({QUEUE_OF_EVENT[event.envelope.type] for event in events})
    of_pending = store.find_arrived_after(work.connection, {event.key for event in events})
    replay = find_replay_position(work.connection) if any(event.is_replayed for event in events) else None
    return {
        event.key: min(
            work.now,
            replay.earliest_arrival(QUEUE_OF_EVENT[event.envelope.type])
            if event.is_replayed and replay
            else of_pending.get(event.key, watermark),
        )
        for event in events
    }


def record_failure(connection: Connection, events: Sequence[InboundEvent]) -> None:
    """
    Keep the events of a failed message pending, so that they block only their own orders and sellers.

    This does not read the inbox, which may be the cause of the failure. The relay soon deletes the rows of
    events that are in it.
    """
    watermarks = find_watermarks(connection)
    rows = [
        _pending_event(
            connection, event, watermarks.get(QUEUE_OF_EVENT[event.envelope.type], NEVER), has_failed=True
        )
        for event in events
    ]
    store.save_pending_events(connection, rows)


def _pending_event(
    connection: Connection,
    event: InboundEvent,
    arrived_after: datetime,
    *,
    awaits: str | None = None,
    has_failed: bool = False,
) -> store.PendingEvent:
    type_ = event.envelope.type
    subjects = find_subjects(connection, event)
    signature = event.message.signature if event.message else ""
    return store.PendingEvent(
        key=event.key,
        type=type_,
        queue=QUEUE_OF_EVENT[type_],
        signature=signature,
        subjects=subjects,
        arrived_after=arrived_after,
        awaits=awaits,
        has_failed=has_failed,
    )
