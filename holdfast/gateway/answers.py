"""
Finds the stored answers to inbound events, and waits for them.

Answers are read from the database. A reply queue on `holdfast.events` would make every event routable, and so
hide a missing shop queue.
"""

import asyncio
import math
import time
from collections import defaultdict
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Final
from uuid import UUID

from msgspec import Struct
from msgspec.json import Decoder
from sqlalchemy import Connection, Engine
from sqlalchemy.exc import SQLAlchemyError

from holdfast.gateway.batching import Batcher
from infra.messaging.inbox import Seen, find_arrived
from infra.messaging.ingress import InboundEvent
from infra.messaging.outbox import StoredEvent, find_events
from infra.postgres.polling import poll
from ledger.ids import OrderId, ShopId, hold_scheduled_id
from ledger.states import AttemptState
from schemas.order_updates import OrderDelivered
from schemas.outgoing import HoldScheduled
from schemas.withdrawal_requested import WithdrawalRequested
from workers.escrow.disputes.store import find_hold_ids
from workers.payout.identity.passwords import repeats
from workers.payout.identity.passwords.store import find_sealed
from workers.payout.ids import other_event_ids
from workers.runtime.intake import conflict_id

# The pause between polls grows with the number of waiting requests, so that each poll serves many of them,
# and for each request with its age.
_SHORTEST_PAUSE_SECONDS: Final = 0.003
_PAUSE_PER_REQUEST_SECONDS: Final = 0.0005
_LONGEST_PAUSE_SECONDS: Final = 0.05
_PAUSE_PER_AGE: Final = 0.1


@dataclass(frozen=True, slots=True)
class Sent:
    """What identifies an inbound event's answer. It is small, because a request keeps it while it waits."""

    shop_id: ShopId
    key: tuple[str, str]
    type: str
    content_hash: bytes
    conflict_id: UUID
    delivery: OrderDelivered | None
    sealed_id: UUID | None


def sent_of(event: InboundEvent) -> Sent:
    delivery = event.data if isinstance(event.data, OrderDelivered) else None
    return Sent(
        shop_id=event.shop_id,
        key=event.key,
        type=event.envelope.type,
        content_hash=event.content_hash,
        conflict_id=conflict_id(event),
        delivery=delivery,
        sealed_id=repeats.sealed_id(event),
    )


@dataclass(frozen=True, slots=True)
class EventProgress:
    """
    How far an event has come.

    `is_received` means that a worker has recorded the event with this content, so that publishing it again
    would add nothing. `answers` has one event, or one for each hold of an accepted delivery. `is_repeat`
    means that they were made for an earlier request.
    """

    is_received: bool = False
    answers: Sequence[StoredEvent] = ()
    is_repeat: bool = False


class _Answered(Struct):
    event_id: str | None = None


_ANSWERED: Final = Decoder(_Answered)


def find_progress(connection: Connection, sent: Sequence[Sent]) -> list[EventProgress]:
    """Return each event's progress. A withdrawal with several answers always gets its first."""
    seen = find_arrived(connection, {event.key: event.type for event in sent})
    resealed = _find_resealed(connection, sent, seen)
    candidates = [_possible_answers(event, seen.get(event.key), resealed) for event in sent]
    stored = _by_id(find_events(connection, {id_ for ids in candidates for id_ in ids}))
    found = []
    for event, ids in zip(sent, candidates, strict=True):
        answers = sorted((stored[id_] for id_ in ids if id_ in stored), key=lambda answer: answer.occurred_at)
        answers = answers[:1]
        if event.delivery is not None and answers and answers[0].type == HoldScheduled.TYPE:
            order = (event.shop_id, OrderId(event.delivery.order_id))
            holds = find_hold_ids(connection, order, event.delivery.seller_ids)
            answers = find_events(connection, map(hold_scheduled_id, holds))
        # Whatever the inbox says, a shop gets only its own events.
        answers = [answer for answer in answers if answer.shop_id == event.shop_id]
        if event.sealed_id is not None and event.sealed_id in resealed:
            state = resealed[event.sealed_id]
            found.append(EventProgress(state is not None, answers, state is AttemptState.ACCEPTED))
        else:
            _, event_id = event.key
            is_repeat = bool(answers) and all(
                _ANSWERED.decode(answer.data).event_id != event_id for answer in answers
            )
            is_received = bool(answers) or _is_same(event, seen.get(event.key))
            found.append(EventProgress(is_received, answers, is_repeat))
    return found


def _find_resealed(
    connection: Connection, sent: Sequence[Sent], seen: Mapping[tuple[str, str], Seen]
) -> dict[UUID, AttemptState | None]:
    """
    Return the known events that have a new ciphertext, by `sealed_id`; only the payout worker can compare it.

    Each has the state of its comparison, or None if that worker has not received it.
    """
    first_ids = {}
    for event in sent:
        if not event.sealed_id:
            continue
        known = seen.get(event.key)
        if known and known.answer_id and _is_same(event, known):
            first_ids[event.sealed_id] = repeats.first_attempt_id(known.answer_id)
    stored = find_sealed(connection, [*first_ids, *first_ids.values()]) if first_ids else {}
    return {
        sealed_id: stored[sealed_id].state if sealed_id in stored else None
        for sealed_id, first_id in first_ids.items()
        if repeats.is_resealed(stored.get(first_id), sealed_id)
    }


def _by_id(events: Sequence[StoredEvent]) -> Mapping[UUID, StoredEvent]:
    return {event.event_id: event for event in events}


def _is_same(sent: Sent, seen: Seen | None) -> bool:
    return seen is not None and (seen.type, seen.content_hash) == (sent.type, sent.content_hash)


def _possible_answers(
    sent: Sent, seen: Seen | None, resealed: Mapping[UUID, AttemptState | None]
) -> list[UUID]:
    if seen is None:
        return []
    if not _is_same(sent, seen):
        return [sent.conflict_id]
    if seen.answer_id is None:
        return []
    if sent.sealed_id and resealed.get(sent.sealed_id, AttemptState.ACCEPTED) is not AttemptState.ACCEPTED:
        return [repeats.rejection_id(sent.sealed_id)]
    earlier = other_event_ids(seen.answer_id) if sent.type == WithdrawalRequested.TYPE else []
    return [*earlier, seen.answer_id]


@dataclass(slots=True)
class FirstPause:
    """The wait before a request's first poll. It settles where two of three such polls find the answer."""

    seconds: float = _SHORTEST_PAUSE_SECONDS

    def adjust(self, *, was_answered: bool) -> None:
        seconds = self.seconds * (0.95 if was_answered else 1.1)
        seconds = max(seconds, _SHORTEST_PAUSE_SECONDS)
        self.seconds = min(seconds, _LONGEST_PAUSE_SECONDS)


@dataclass(eq=False, slots=True)
class _Waiter:
    sent: Sequence[Sent]
    progress: list[EventProgress]
    answered: asyncio.Event = field(default_factory=asyncio.Event)
    since: float = field(default_factory=time.monotonic)
    due_at: float = math.inf
    polls: int = 0

    @property
    def open(self) -> list[int]:
        return [position for position, progress in enumerate(self.progress) if not progress.answers]


class Answers:
    """Reads answers for all requests of the process through the one session of `lookups`."""

    def __init__(self, lookups: Engine) -> None:
        self._lookups = lookups
        self._reader = Batcher("answers", self._read)
        self._waiters: set[_Waiter] = set()
        self._first_pauses: dict[str, FirstPause] = defaultdict(FirstPause)
        self._polling: asyncio.Task[None] | None = None

    async def find(self, sent: Sequence[Sent]) -> list[EventProgress]:
        """Return the events' progress; raises `SQLAlchemyError` if the database is unavailable."""
        return await self._reader.submit(sent)

    async def wait(
        self, sent: Sequence[Sent], known: Sequence[EventProgress], seconds: float
    ) -> list[EventProgress]:
        """Return the events' progress once all are answered, or after `seconds`, also during an outage."""
        waiter = _Waiter(sent, list(known))
        if not waiter.open:
            return waiter.progress
        first_pause = self._first_pauses[sent[0].type]
        self._waiters.add(waiter)
        try:
            async with asyncio.timeout(seconds):
                await asyncio.sleep(first_pause.seconds)
                waiter.due_at = 0.0
                if self._polling is None or self._polling.done():
                    self._polling = asyncio.create_task(self._poll())
                await waiter.answered.wait()
                first_pause.adjust(was_answered=waiter.polls == 1)
        except TimeoutError:
            pass
        finally:
            self._waiters.discard(waiter)
        return waiter.progress

    async def _poll(self) -> None:
        """Poll for as long as any request is past its first pause."""
        while any(waiter.due_at < math.inf for waiter in self._waiters):
            with suppress(SQLAlchemyError):
                await self._poll_due()
            pause = _SHORTEST_PAUSE_SECONDS + _PAUSE_PER_REQUEST_SECONDS * len(self._waiters)
            await asyncio.sleep(min(pause, _LONGEST_PAUSE_SECONDS))

    async def _poll_due(self) -> None:
        now = time.monotonic()
        due = [waiter for waiter in self._waiters if waiter.due_at <= now]
        for waiter in due:
            waiter.due_at = now + _PAUSE_PER_AGE * (now - waiter.since)
            waiter.polls += 1
        wanted = [(waiter, position) for waiter in due for position in waiter.open]
        if not wanted:
            return
        found = await self.find([waiter.sent[position] for waiter, position in wanted])
        for (waiter, position), progress in zip(wanted, found, strict=True):
            waiter.progress[position] = progress
        for waiter in due:
            if not waiter.open:
                waiter.answered.set()

    def _read(self, requests: Sequence[Sequence[Sent]]) -> list[list[EventProgress]]:
        sent = [event for request in requests for event in request]
        found = iter(poll(self._lookups, lambda connection: find_progress(connection, sent)))
        return [[next(found) for _ in request] for request in requests]
