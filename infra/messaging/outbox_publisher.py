"""
Publishes outbox rows and records the broker's confirms.

Used right after a commit by the process that committed, and by the relay for the remaining rows. Events are
signed at publishing time, so a row that waited still gets a fresh timestamp.
"""

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Protocol
from uuid import UUID, uuid4

import structlog
from msgspec import UNSET, Raw
from sqlalchemy import Engine
from sqlalchemy.exc import SQLAlchemyError

from infra.crypto.signatures import Signer
from infra.failpoints import failpoint
from infra.messaging.outbox import EventsRow, OutboxRow, mark_published, postpone
from infra.postgres.polling import poll
from infra.rabbitmq.exchange_names import EVENTS_EXCHANGE
from infra.rabbitmq.messages import Outgoing, PublishOutcome, command_message
from infra.rabbitmq.publisher import Publisher
from schemas.envelope import BATCH_CONTENT_TYPE, SINGLE_CONTENT_TYPE, OwnEvent, encode_batch, encode_event

log = structlog.get_logger(__name__)

_POSTPONE_BASE_SECONDS = 0.5


@dataclass(frozen=True, slots=True)
class Published:
    """A publish result: confirmed rows, shops that took events, and shops with a full or missing queue."""

    confirmed: int
    taken_by: frozenset[str]
    refused_by: frozenset[str]


class PublishTrace(Protocol):
    """The W3C `traceparent` values of outbox rows being published: commands by position, events by id."""

    headers: Mapping[int, str]
    traceparents: Mapping[UUID, str]

    def done(self, outcomes: Sequence[PublishOutcome]) -> None: ...


class OutboxPublisher:
    """
    Publishes outbox rows. `signer` is called on each use, so a rotated key takes effect without a restart.

    `now` returns the database's time, which timestamps the signatures.
    """

    def __init__(
        self,
        engine: Engine,
        publisher: Publisher,
        signer: Callable[[], Signer],
        *,
        timeout_seconds: float,
        day_seconds: int,
        now: Callable[[], datetime],
        trace: Callable[[Sequence[OutboxRow]], PublishTrace] | None = None,
    ) -> None:
        self._trace = trace
        self._engine = engine
        self._publisher = publisher
        self._signer = signer
        self._timeout_seconds = timeout_seconds
        self._day_seconds = day_seconds
        self._now = now

    def publish_committed(self, rows: Sequence[OutboxRow]) -> None:
        """
        Publish the rows that this process has just committed.

        Never raises: the rows are committed, and the relay publishes any that fail here.
        """
        try:
            self.publish(rows)
        except Exception as error:  # noqa: BLE001 - see the docstring
            log.warning("outbox_left_to_relay", rows=len(rows), error=type(error).__name__)

    def publish(self, rows: Sequence[OutboxRow]) -> Published:
        """
        Publish rows, wait for the broker's confirms and record them.

        Rows that are refused (a full queue, for example) or cannot be encoded are retried with backoff and do
        not block other rows.
        """
        if not rows:
            return Published(0, frozenset(), frozenset())
        now = self._now()
        publishing = self._trace(rows) if self._trace is not None else None
        headers = publishing.headers if publishing is not None else {}
        traceparents = publishing.traceparents if publishing is not None else {}
        failpoint("outbox: before publish")
        messages = [
            self._compose(row, now, headers.get(position), traceparents) for position, row in enumerate(rows)
        ]
        answers = iter(
            self._publisher.publish(
                [message for message in messages if message is not None], timeout_s=self._timeout_seconds
            )
        )
        outcomes = [PublishOutcome.UNENCODABLE if message is None else next(answers) for message in messages]
        failpoint("outbox: confirmed")
        if publishing is not None:
            publishing.done(outcomes)
        confirmed = [
            row.outbox_id
            for row, outcome in zip(rows, outcomes, strict=True)
            if outcome is PublishOutcome.CONFIRMED
        ]
        refused = [
            (row, outcome)
            for row, outcome in zip(rows, outcomes, strict=True)
            if outcome is not PublishOutcome.CONFIRMED
        ]
        for row, outcome in refused:
            log.warning("outbox_row_not_published", outbox_id=row.outbox_id, outcome=outcome.value)
        try:
            poll(self._engine, lambda connection: mark_published(connection, confirmed))
            if refused:
                with self._engine.begin() as connection:
                    postpone(
                        connection,
                        [row.outbox_id for row, _ in refused],
                        base_seconds=_POSTPONE_BASE_SECONDS,
                    )
        except SQLAlchemyError as error:
            # The rows are published; without the mark they are re-published, which is harmless.
            log.warning("outbox_note_lost", rows=len(confirmed), error=type(error).__name__)
        return Published(
            len(confirmed),
            _shops(rows, outcomes, {PublishOutcome.CONFIRMED}),
            _shops(rows, outcomes, {PublishOutcome.REFUSED, PublishOutcome.UNROUTABLE}),
        )

    def _compose(
        self, row: OutboxRow, now: datetime, header: str | None, traceparents: Mapping[UUID, str]
    ) -> Outgoing | None:
        """Build a row's message; log and return None if that fails."""
        try:
            if isinstance(row, EventsRow):
                return compose_events(row, self._signer(), now, traceparents)
            return command_message(
                row.queue,
                row.command,
                row.arguments.encode(),
                delay_ms=row.delay_ms,
                day_seconds=self._day_seconds,
                traceparent=header,
            )
        except Exception:
            # Catch everything: one row that always fails must not stop the relay from publishing the others.
            log.exception("outbox_row_unsayable", outbox_id=row.outbox_id)
            return None


def _shops(
    rows: Sequence[OutboxRow], outcomes: Sequence[PublishOutcome], wanted: Collection[PublishOutcome]
) -> frozenset[str]:
    """Return the shops whose event rows had one of the `wanted` outcomes."""
    return frozenset(
        row.shop_id
        for row, became in zip(rows, outcomes, strict=True)
        if became in wanted and isinstance(row, EventsRow)
    )


def compose_events(
    row: EventsRow, signer: Signer, now: datetime, traceparents: Mapping[UUID, str] | None = None
) -> Outgoing:
    """
    Build the signed message of one shop's events: one in structured form, several as a batch.

    `traceparents` are those of the events that are traced, by event id.
    """
    traces = traceparents or {}
    events = [
        OwnEvent(
            id=event.event_id,
            type=event.type,
            time=event.occurred_at,
            # Skip the lookup if possible: hashing a UUID is a Python call, and tracing is seldom on.
            traceparent=traces.get(event.event_id, UNSET) if traces else UNSET,
            data=Raw(event.data.encode()),
        )
        for event in row.events
    ]
    if len(events) == 1:
        message_id = str(events[0].id)
        content_type = SINGLE_CONTENT_TYPE
        body = encode_event(events[0])
    else:
        message_id = str(uuid4())
        content_type = BATCH_CONTENT_TYPE
        body = encode_batch(events)
    return Outgoing(
        exchange=EVENTS_EXCHANGE,
        routing_key=f"{row.shop_id}.{row.type}",
        body=body,
        content_type=content_type,
        headers=signer.headers(message_id, body, now),
        message_id=message_id,
    )
