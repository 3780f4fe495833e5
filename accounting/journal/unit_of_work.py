"""
The unit of work (`UnitOfWork`): one transaction with all its effects.

State changes, postings and outbox rows are committed together. A crash after the commit can lose only the
publishing, and the relay then publishes the rows.
"""

from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from datetime import datetime, timedelta
from functools import partial
from itertools import groupby
from time import monotonic
from uuid import UUID

from msgspec.structs import replace
from psycopg.errors import UniqueViolation
from sqlalchemy import Connection, Engine, text
from sqlalchemy.exc import IntegrityError

from accounting.journal.platform_losses import count_losses
from accounting.journal.postings import record_postings
from infra.failpoints import failpoint
from infra.messaging.asked_again import copy_answers
from infra.messaging.commands import MAX_IDS, InternalCommand
from infra.messaging.outbox import (
    CommandRow,
    OutboxRow,
    StoredEvent,
    find_events,
    group_events,
    write_events,
    write_outbox,
)
from infra.messaging.queue_progress import find_processed_until
from infra.postgres.bulk import JoinedInserts
from infra.postgres.clock import CLOCK_MAX_OFFSET_SECONDS, DatabaseClock
from infra.postgres.polling import begin_with
from ledger.ids import ShopId
from ledger.platform_balance import LOSS_KINDS
from ledger.postings import Posting
from schemas.outgoing_data import OutgoingData

AfterCommit = Callable[[Sequence[OutboxRow]], None]
FindProcessedUntil = Callable[[Connection, Collection[str]], datetime]

# How long inserts stay pessimistic. Duplicates come in bursts: after a crash, or when a shop resends a day.
_PESSIMISTIC_SECONDS = 1.0
# Handlers find rows by key. A prepared statement keeps its plan until the next ANALYZE, so a sequential scan
# that was right for a small table would be repeated for every key of a burst.
_BEGIN = "SELECT clock_timestamp(), set_config('enable_seqscan', 'off', true)"
_READ_SEQUENCE = text("SELECT CAST(extract(epoch FROM clock_timestamp()) * 1000000 AS bigint)")


def milliseconds_until(moment: datetime, now: datetime) -> int:
    """Return the wait until a moment, rounded up so that it is never early; 0 if it has passed."""
    return max(0, -((now - moment) // timedelta(milliseconds=1)))


class UnitOfWork:
    """
    A handler's unit of work; `now` is the database's clock, read once.

    `confirmed_until` is the latest time that a second clock confirms has passed; see `DatabaseClock`.

    With `optimistic`, rows are inserted without ON CONFLICT. A unique violation then rolls the transaction
    back, and `Transactions.run` runs the work again with ON CONFLICT DO NOTHING.
    """

    def __init__(
        self,
        connection: Connection,
        now: datetime,
        *,
        confirmed_until: datetime,
        optimistic: bool = False,
        watermarks: FindProcessedUntil = find_processed_until,
    ) -> None:
        self._watermarks = watermarks
        self.connection = connection
        self.now = now
        self.confirmed_until = confirmed_until
        self.optimistic = optimistic
        self._events: list[StoredEvent] = []
        self._unnumbered: list[int] = []
        self._again: list[UUID] = []
        self._repeated: list[StoredEvent] = []
        self._asked_again: list[tuple[ShopId, str, tuple[UUID, ...]]] = []
        self._commands: list[CommandRow] = []
        self._postings: list[Posting] = []
        self._with_losses: set[tuple[ShopId, str]] = set()

    @property
    def certain_now(self) -> datetime:
        """The earlier of the database's time and the time a second clock confirms; used to end long waits."""
        return min(self.now, self.confirmed_until)

    def processed_until(self, queues: Collection[str]) -> datetime:
        """Return the time before which every message that reached these queues has been processed."""
        return self._watermarks(self.connection, queues)

    def post(self, postings: Iterable[Posting]) -> None:
        """Book postings when the transaction ends, all in one statement."""
        self._postings.extend(postings)

    def book_postings(self) -> None:
        """Book the postings so far at once, so that the balances read next include them."""
        self._book_postings(None)

    def _book_postings(self, joined: JoinedInserts | None) -> None:
        self._with_losses.update(
            (posting.shop_id, posting.currency) for posting in self._postings if posting.kind in LOSS_KINDS
        )
        record_postings(
            self.connection, self._postings, booked_at=self.now, optimistic=self.optimistic, joined=joined
        )
        self._postings = []

    def emit(self, event_id: UUID, shop_id: ShopId, data: OutgoingData) -> None:
        """Emit an event to the shop; an event whose id is already stored is re-published unchanged."""
        if "sequence" in type(data).model_fields:
            self._unnumbered.append(len(self._events))
        self.emit_text(event_id, shop_id, data.TYPE, data.model_dump_json(exclude_none=True))

    def emit_text(self, event_id: UUID, shop_id: ShopId, type_: str, data: str) -> None:
        """Emit an event like `emit`, with `data` as JSON text written by schemas/outgoing.py."""
        self._events.append(
            StoredEvent(event_id=event_id, shop_id=shop_id, type=type_, occurred_at=self.now, data=data)
        )

    @property
    def events(self) -> Sequence[StoredEvent]:
        """The events that shops receive if this transaction commits."""
        return self._events

    def emit_again(self, event_ids: Iterable[UUID | None]) -> None:
        """Re-publish earlier answers under their ids; a pending answer is published once it exists."""
        self._again.extend(event_id for event_id in event_ids if event_id is not None)

    def repeat(self, events: Iterable[StoredEvent]) -> None:
        """Re-publish stored events, in this order and before this transaction's own events."""
        self._repeated.extend(events)

    def answer_again(self, answer_ids: Iterable[UUID], *, shop_id: ShopId, event_id: str) -> None:
        """
        Answer a duplicate request: re-publish the original answers, and a copy that names `event_id`.

        A pending answer is published for both events once it exists.
        """
        ids = tuple(answer_ids)
        self._again.extend(ids)
        self._asked_again.append((shop_id, event_id, ids))

    def command(self, queue: str, command: InternalCommand, *, delay_ms: int = 0) -> None:
        self._commands.append(CommandRow(queue, command.NAME, command.model_dump_json(), delay_ms))

    def command_for_each(
        self,
        queue: str,
        ids: Sequence[UUID],
        make: Callable[[tuple[UUID, ...]], InternalCommand],
        *,
        delay_ms: int = 0,
    ) -> None:
        """Enqueue commands for these ids, built by `make`, with at most `MAX_IDS` ids in each."""
        for start in range(0, len(ids), MAX_IDS):
            self.command(queue, make(tuple(ids[start : start + MAX_IDS])), delay_ms=delay_ms)

    def finish(self, *, grace_seconds: float) -> list[OutboxRow]:
        """Write the collected postings, events and outbox rows; call once, just before the commit."""
        # Inserts can wait for the outbox's statement if there will be one, and nothing reads them before it.
        joined = (
            JoinedInserts()
            if (self._events or self._commands) and not (self._again or self._asked_again)
            else None
        )
        self._book_postings(None if self._unnumbered else joined)
        if self._with_losses:
            count_losses(self.connection, self._with_losses)
        self._number_events()
        new = list({event.event_id.int: event for event in self._events}.values())
        known = write_events(self.connection, new, optimistic=self.optimistic, joined=joined)
        # Publish the stored event, not this transaction's version: the content under an id never changes.
        again = find_events(self.connection, known.union(self._again))
        if known:
            new = [event for event in new if event.event_id not in known]
        if self._asked_again:
            copies = copy_answers(self.connection, [*new, *again], self._asked_again, now=self.now)
            kept = write_events(self.connection, copies)
            again += [copy for copy in copies if copy.event_id not in kept]
            again += find_events(self.connection, kept)
        rows: list[OutboxRow] = [
            *self._commands,
            # A message holds events of one type, so group consecutive events by type.
            *(row for _, run in groupby(self._repeated, _type_of) for row in group_events(run)),
            *group_events([*new, *again]),
        ]
        return write_outbox(self.connection, rows, now=self.now, grace_seconds=grace_seconds, joined=joined)

    def _number_events(self) -> None:
        """
        Add `sequence`: the database's clock in microseconds, plus the event's position.

        It is read under all the transaction's locks, so it rises with each change of one object. `now` does
        not, being read before them, and a database sequence would go back in a restore.
        """
        if not self._unnumbered:
            return
        first: int = self.connection.execute(_READ_SEQUENCE).scalar_one()
        for sequence, position in enumerate(self._unnumbered, first):
            event = self._events[position]
            self._events[position] = replace(event, data=f'{event.data[:-1]},"sequence":{sequence}}}')
        self._unnumbered = []


def _type_of(event: StoredEvent) -> str:
    return event.type


@contextmanager
def _read_clock_in(
    begin: Callable[[], AbstractContextManager[Connection]],
) -> Iterator[tuple[Connection, datetime]]:
    with begin() as connection:
        yield connection, connection.execute(text(_BEGIN)).scalar_one()


class Transactions:
    """
    Opens units of work on one engine and passes their outbox rows to `after_commit`.

    Each transaction gives `clock` a reading of the database's clock. If no `clock` is passed, one is created.
    """

    def __init__(
        self,
        engine: Engine,
        *,
        after_commit: AfterCommit,
        grace_seconds: float,
        clock: DatabaseClock | None = None,
        begin: Callable[[], AbstractContextManager[Connection]] | None = None,
        watermarks: FindProcessedUntil = find_processed_until,
    ) -> None:
        """Pass `begin` to open transactions another way, such as savepoints in a longer transaction."""
        self._begin_transaction = (
            partial(_read_clock_in, begin) if begin else partial(begin_with, engine, _BEGIN)
        )
        self._clock = clock or DatabaseClock(engine, max_offset_seconds=CLOCK_MAX_OFFSET_SECONDS)
        self._after_commit = after_commit
        self._watermarks = watermarks
        self._grace_seconds = grace_seconds
        self._pessimistic_until = 0.0

    def run[Result](self, name: str, body: Callable[[UnitOfWork], Result]) -> Result:
        """
        Run `body` in one transaction with optimistic inserts; rerun it on a unique violation.

        Checking for an existing key is a large part of an insert's cost, and keys are nearly always new. So
        the first run relies on the unique constraints. On a violation the transaction is rolled back and
        `body` runs again with `ON CONFLICT`, as does all work in the next second. A key cache could not
        see other workers' writes, and `COPY` is no faster.

        `body` may be called twice, so it must have no side effects except through its unit of work.
        """
        if monotonic() >= self._pessimistic_until:
            try:
                with self._open(name, optimistic=True) as work:
                    return body(work)
            except IntegrityError as error:
                if not isinstance(error.orig, UniqueViolation):
                    raise
                self._pessimistic_until = monotonic() + _PESSIMISTIC_SECONDS
        with self._open(name, optimistic=False) as work:
            return body(work)

    def begin(self, name: str = "step") -> AbstractContextManager[UnitOfWork]:
        """
        Open a transaction; commit at the end of the block, roll back on any error.

        `name` identifies the transaction, for example in the failpoints of the crash tests.

        If the connection broke, the outcome of the commit is unknown. The caller retries the same messages,
        and every effect is keyed, so the retry is idempotent.
        """
        return self._open(name, optimistic=False)

    @contextmanager
    def read(self) -> Iterator[Connection]:
        """Open a transaction for queries alone. A crash in it loses nothing, so it has no failpoints."""
        with self._begin_transaction() as (connection, _):
            yield connection

    @contextmanager
    def _open(self, name: str, *, optimistic: bool) -> Iterator[UnitOfWork]:
        failpoint(f"{name}: before begin")
        began = self._clock.begin_look()
        with self._begin_transaction() as (connection, now):
            self._clock.end_look(now, began)
            work = UnitOfWork(
                connection,
                now,
                confirmed_until=self._clock.confirmed_until(),
                optimistic=optimistic,
                watermarks=self._watermarks,
            )
            yield work
            rows = work.finish(grace_seconds=self._grace_seconds)
            failpoint(f"{name}: before commit")
        failpoint(f"{name}: committed")
        if rows:
            self._after_commit(rows)
        failpoint(f"{name}: followed up")
