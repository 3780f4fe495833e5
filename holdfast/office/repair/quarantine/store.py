"""SQL for `holdfast quarantine`: messages that could not be processed, and what operators do with them."""

from collections.abc import Mapping
from dataclasses import dataclass, fields
from datetime import datetime
from typing import Any, Final, TypedDict
from uuid import UUID

from sqlalchemy import ColumnElement, Connection, and_, func, or_, select

from infra.postgres.states import RecordState
from infra.postgres.tables import quarantine_overflow, recorded_messages
from infra.rabbitmq.topology import PAYMENT_BANK
from schemas.envelope import SIGNATURE_HEADER
from schemas.reasons import QuarantineReason

_M: Final = recorded_messages.c
_IS_OPEN: Final = _M.state == RecordState.OPEN.value


@dataclass(frozen=True, slots=True)
class RecordFilter:
    """A filter on recorded messages: by ids, reason, kind, and first seen by `until`; each is optional."""

    record_ids: tuple[UUID, ...] = ()
    reason: str | None = None
    kind: str | None = None
    until: datetime | None = None

    def conditions(self) -> list[ColumnElement[bool]]:
        found: list[ColumnElement[bool]] = [_M.record_id.in_(self.record_ids)] if self.record_ids else []
        if self.until is not None:
            found.append(_M.first_seen_at <= self.until)
        if self.reason is not None:
            found.append(_M.reason == self.reason)
        if self.kind is not None:
            found.append(_M.kind == self.kind)
        return found


@dataclass(frozen=True, slots=True)
class Record:
    """A recorded message as it was received; headers are JSON, with bytes as {"base64": ...}."""

    record_id: UUID
    kind: str
    queue: str
    exchange: str
    routing_key: str
    content_type: str | None
    message_type: str | None
    headers: Mapping[str, Any]
    body: bytes
    reason: str
    state: str

    @property
    def details(self) -> dict[str, object]:
        """The details to log with an operator action on this record."""
        return {"kind": self.kind, "queue": self.queue, "reason": self.reason, "bytes": len(self.body)}


class RecordSummary(TypedDict):
    """A recorded message without its headers and body, as `holdfast quarantine list --json` prints it."""

    id: UUID
    kind: str
    queue: str
    routing_key: str
    reason: str
    detail: str
    state: str
    times_seen: int
    first_seen_at: datetime
    last_seen_at: datetime
    bytes: int


class OverflowCounter(TypedDict):
    """The messages of one sender and reason that were not stored; `sender` is empty if it is unknown."""

    sender: str
    reason: str
    messages: int
    bytes: int
    first_seen_at: datetime
    last_seen_at: datetime


def find_overflow(connection: Connection) -> list[OverflowCounter]:
    """Return the counters of messages that overflowed quarantine and were not stored, latest first."""
    counters = quarantine_overflow.c
    query = select(*counters["sender", "reason", "messages", "bytes", "first_seen_at", "last_seen_at"])
    rows = connection.execute(query.order_by(counters.last_seen_at.desc(), counters.sender, counters.reason))
    return [
        OverflowCounter(
            sender=row.sender,
            reason=row.reason,
            messages=row.messages,
            bytes=row.bytes,
            first_seen_at=row.first_seen_at,
            last_seen_at=row.last_seen_at,
        )
        for row in rows
    ]


def find_records(
    connection: Connection, selection: RecordFilter, *, state: RecordState | None, limit: int
) -> list[RecordSummary]:
    """Return record summaries, the latest first."""
    query = select(
        _M.record_id.label("id"),
        *_M["kind", "queue", "routing_key", "reason", "detail", "state", "times_seen"],
        *_M["first_seen_at", "last_seen_at"],
        func.octet_length(_M.body).label("bytes"),
    ).where(*selection.conditions())
    if state is not None:
        query = query.where(_M.state == state.value)
    rows = connection.execute(query.order_by(_M.last_seen_at.desc(), _M.record_id.desc()).limit(limit))
    return [
        RecordSummary(
            id=row.id,
            kind=row.kind,
            queue=row.queue,
            routing_key=row.routing_key,
            reason=row.reason,
            detail=row.detail,
            state=row.state,
            times_seen=row.times_seen,
            first_seen_at=row.first_seen_at,
            last_seen_at=row.last_seen_at,
            bytes=row.bytes,
        )
        for row in rows
    ]


class RecordDetails(TypedDict):
    """A recorded message, as `holdfast quarantine show --json` prints it once the body is encoded."""

    id: UUID
    kind: str
    state: str
    reason: str
    detail: str
    queue: str
    exchange: str
    routing_key: str
    content_type: str | None
    message_type: str | None
    times_seen: int
    first_seen_at: datetime
    last_seen_at: datetime
    closed_at: datetime | None
    headers: dict[str, Any]
    body: bytes


def find_record(connection: Connection, record_id: UUID) -> RecordDetails | None:
    """Return one record with everything that is kept of it."""
    query = select(
        _M.record_id.label("id"),
        *_M["kind", "state", "reason", "detail", "queue", "exchange", "routing_key", "content_type"],
        *_M["message_type", "times_seen", "first_seen_at", "last_seen_at", "closed_at", "headers", "body"],
    )
    row = connection.execute(query.where(_M.record_id == record_id)).one_or_none()
    if row is None:
        return None
    return RecordDetails(
        id=row.id,
        kind=row.kind,
        state=row.state,
        reason=row.reason,
        detail=row.detail,
        queue=row.queue,
        exchange=row.exchange,
        routing_key=row.routing_key,
        content_type=row.content_type,
        message_type=row.message_type,
        times_seen=row.times_seen,
        first_seen_at=row.first_seen_at,
        last_seen_at=row.last_seen_at,
        closed_at=row.closed_at,
        headers=row.headers,
        body=bytes(row.body),
    )


def count_open(connection: Connection) -> dict[str, int]:
    """Return how many records of each kind wait for an operator."""
    query = select(_M.kind, func.count()).where(_IS_OPEN).group_by(_M.kind).order_by(_M.kind)
    return {row[0]: row[1] for row in connection.execute(query)}


def count_from_banks(connection: Connection, selection: RecordFilter) -> int:
    """
    Count the selected open records that a bank signed, or may have.

    The signer is not recorded for a dead letter or for a message that was refused before verification. So a
    signed message on a bank's route counts unless its signature was found to be invalid.
    """
    # A retry's routing key has the digits of its delay in front.
    on_a_banks_route = or_(
        _M.queue == PAYMENT_BANK,
        _M.routing_key.endswith(PAYMENT_BANK),
        _M.routing_key.regexp_match(r"(^|\.)(bank|provider)\."),
    )
    not_authentic = (QuarantineReason.BAD_SIGNATURE.value, QuarantineReason.UNKNOWN_SENDER.value)
    query = select(func.count()).where(
        *selection.conditions(),
        _IS_OPEN,
        or_(
            _M.sender.startswith("banks/"),
            and_(on_a_banks_route, _M.headers.has_key(SIGNATURE_HEADER), _M.reason.not_in(not_authentic)),
        ),
    )
    return connection.execute(query).scalar_one()


def lock_open(
    connection: Connection, selection: RecordFilter, *, after: UUID | None, limit: int
) -> list[Record]:
    """
    Lock open records in id order until the transaction ends.

    If the same message fails again, the recorder waits for the lock and then reopens the record. So a replay
    never hides a message that comes back.
    """
    query = select(*(_M[field.name] for field in fields(Record))).where(*selection.conditions(), _IS_OPEN)
    if after is not None:
        query = query.where(_M.record_id > after)
    rows = connection.execute(query.order_by(_M.record_id).limit(limit).with_for_update())
    return [Record(**row._asdict()) for row in rows]
