"""
Messages that could not be processed, stored with everything needed to inspect and replay them.

Unauthenticated senders must not fill the disk, so quarantine has quotas. Beyond them a message is only
counted, by sender and reason. The sender is identified by a valid signature, or else by the authenticated
RabbitMQ user. A message with neither is anonymous, so no sender can use up another's quota.
"""

import base64
import binascii
import hashlib
import json
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any, Literal
from uuid import UUID

from sqlalchemy import Connection, text

from infra.postgres.advisory_locks import AdvisoryLock, lock_key
from infra.postgres.states import RecordState
from infra.rabbitmq.exchange_names import INBOUND_EXCHANGE
from infra.rabbitmq.messages import Delivery
from infra.rabbitmq.topology import QUARANTINE_QUEUE
from ledger.ids import new_id
from schemas.envelope import SIGNATURE_HEADER, SINGLE_CONTENT_TYPE, Envelope
from schemas.reasons import QuarantineReason

Kind = Literal["quarantine", "dead_letter", "orphan"]

# The names of the quotas.
ALL = "all"
SENDER = "sender"


@dataclass(frozen=True, slots=True)
class RecordedMessage:
    """One message as received. Headers hold JSON values only; bytes are shown as text."""

    kind: Kind
    queue: str
    exchange: str
    routing_key: str
    body: bytes
    reason: str
    detail: str
    content_type: str | None = None
    message_type: str | None = None
    headers: dict[str, Any] = field(default_factory=dict)
    # The authenticated sender: `shops/acme` by signature, `users/shop.acme` by RabbitMQ login, else ''.
    sender: str = ""

    @property
    def size(self) -> int:
        """The approximate storage size, in bytes."""
        return len(self.body) + len(json.dumps(self.headers))

    @property
    def is_limited(self) -> bool:
        """Whether quotas apply. An unrouted message names a work queue only if it is authentic."""
        is_ours = self.reason == QuarantineReason.UNROUTED and self.queue != QUARANTINE_QUEUE
        return self.kind == "quarantine" and not is_ours

    @property
    def fingerprint(self) -> bytes:
        """A hash that identifies the same message failing for the same reason."""
        digest = hashlib.sha256()
        signature = str(self.headers.get(SIGNATURE_HEADER, ""))
        for part in (self.kind, self.queue, self.reason, self.routing_key, signature):
            digest.update(part.encode() + b"\x1f")
        digest.update(self.body)
        return digest.digest()


def record_messages(connection: Connection, messages: Sequence[RecordedMessage], *, now: datetime) -> None:
    """Store messages in the caller's transaction; a known one is counted, and reopened unless discarded."""
    unique = {message.fingerprint: message for message in messages}
    times = Counter(message.fingerprint for message in messages)
    for fingerprint, message in sorted(unique.items()):
        # One by one: these are rare and may be a megabyte each.
        connection.execute(
            text("""
                INSERT INTO recorded_messages AS old
                    (record_id, kind, queue, exchange, routing_key, content_type, message_type, headers,
                     body, fingerprint, reason, detail, sender, times_seen, first_seen_at,
                     last_seen_at)
                VALUES (:record_id, :kind, :queue, :exchange, :routing_key, :content_type, :message_type,
                        CAST(:headers AS jsonb), :body, :fingerprint, :reason, :detail, :sender, :times,
                        :now, :now)
                ON CONFLICT (fingerprint) DO UPDATE
                SET times_seen = old.times_seen + excluded.times_seen,
                    last_seen_at = excluded.last_seen_at,
                    state = CASE old.state WHEN 'discarded' THEN 'discarded' ELSE 'open' END,
                    closed_at = CASE old.state WHEN 'discarded' THEN old.closed_at END
            """),
            {
                "record_id": new_id(),
                "kind": message.kind,
                "queue": message.queue,
                "exchange": message.exchange,
                "routing_key": message.routing_key,
                "content_type": message.content_type,
                "message_type": message.message_type,
                # PostgreSQL's JSON does not allow NUL.
                "headers": json.dumps(message.headers).replace("\\u0000", "\\ufffd"),
                "body": message.body,
                "fingerprint": fingerprint,
                "reason": message.reason,
                "detail": message.detail.replace("\x00", "\ufffd"),
                "sender": message.sender,
                "times": times[fingerprint],
                "now": now,
            },
        )


def record_refused_event(
    connection: Connection, envelope: Envelope, *, reason: str, detail: str, now: datetime
) -> None:
    """Store an authentic event that was refused and cannot be answered (a bank's)."""
    body = json.dumps(
        {
            "specversion": "1.0",
            "id": envelope.id,
            "source": envelope.source,
            "type": envelope.type,
            "data": envelope.data,
        }
    ).encode()
    message = RecordedMessage(
        kind="quarantine",
        queue="",
        exchange=INBOUND_EXCHANGE,
        routing_key=envelope.type,
        body=body,
        reason=reason,
        detail=detail,
        content_type=SINGLE_CONTENT_TYPE,
        sender=envelope.source.removeprefix("/"),
    )
    record_messages(connection, [message], now=now)


@dataclass(frozen=True, slots=True)
class Quotas:
    """Limits on open records and their bytes, in total and per sender; anonymous senders count as one."""

    records: int
    bytes: int
    records_per_sender: int
    bytes_per_sender: int


@dataclass(slots=True)
class _Used:
    records: int = 0
    bytes: int = 0

    def has_quota(self, size: int, records: int, bytes_: int) -> bool:
        return self.records < records and self.bytes + size <= bytes_

    def take(self, size: int) -> None:
        self.records += 1
        self.bytes += size


@dataclass(frozen=True, slots=True)
class QuotaResult:
    """The messages to store, and those that are only counted, each with the quota that it exceeded."""

    kept: tuple[RecordedMessage, ...]
    counted: tuple[tuple[RecordedMessage, str], ...]


def apply_quotas(connection: Connection, messages: Sequence[RecordedMessage], quotas: Quotas) -> QuotaResult:
    """
    Decide, in the caller's transaction, which quarantined messages to store; the others are always stored.

    A message that is already stored uses no further quota. Records that operators have closed do not count.
    """
    bounded = [message for message in messages if message.is_limited]
    if not bounded:
        return QuotaResult(tuple(messages), ())
    connection.execute(
        text("SELECT pg_advisory_xact_lock(:key)"),
        {"key": lock_key(connection, AdvisoryLock.QUARANTINE_QUOTA)},
    )
    fingerprints = {
        bytes(row.fingerprint)
        for row in connection.execute(
            text("SELECT fingerprint FROM recorded_messages WHERE fingerprint = ANY(:given)"),
            {"given": [message.fingerprint for message in bounded]},
        )
    }
    used = {
        row.sender: _Used(row.records, int(row.bytes))
        for row in connection.execute(
            text("""
                SELECT sender, count(*) AS records,
                       sum(length(body) + length(CAST(headers AS text))) AS bytes
                FROM recorded_messages WHERE kind = 'quarantine' AND state = 'open' GROUP BY sender
            """)
        )
    }
    in_all = _Used(sum(usage.records for usage in used.values()), sum(usage.bytes for usage in used.values()))
    kept: list[RecordedMessage] = []
    counted: list[tuple[RecordedMessage, str]] = []
    for message in messages:
        if not message.is_limited or message.fingerprint in fingerprints:
            kept.append(message)
            continue
        of_sender = used.setdefault(message.sender, _Used())
        if not in_all.has_quota(message.size, quotas.records, quotas.bytes):
            counted.append((message, ALL))
        elif not of_sender.has_quota(message.size, quotas.records_per_sender, quotas.bytes_per_sender):
            counted.append((message, SENDER))
        else:
            of_sender.take(message.size)
            in_all.take(message.size)
            fingerprints.add(message.fingerprint)
            kept.append(message)
    return QuotaResult(tuple(kept), tuple(counted))


def count_overflow(connection: Connection, messages: Sequence[RecordedMessage], *, now: datetime) -> None:
    """Count messages that are not stored; one row per authenticated sender and reason."""
    by_row: dict[tuple[str, str], list[RecordedMessage]] = {}
    for message in messages:
        by_row.setdefault((message.sender, message.reason), []).append(message)
    for (sender, reason), same in sorted(by_row.items()):
        connection.execute(
            text("""
                INSERT INTO quarantine_overflow AS old
                    (sender, reason, messages, bytes, first_seen_at, last_seen_at, last_fingerprint)
                VALUES (:sender, :reason, :messages, :bytes, :now, :now, :fingerprint)
                ON CONFLICT (sender, reason) DO UPDATE
                SET messages = old.messages + excluded.messages, bytes = old.bytes + excluded.bytes,
                    last_seen_at = excluded.last_seen_at, last_fingerprint = excluded.last_fingerprint
            """),
            {
                "sender": sender,
                "reason": reason,
                "messages": len(same),
                "bytes": sum(message.size for message in same),
                "now": now,
                "fingerprint": same[-1].fingerprint,
            },
        )


def delete_discarded(connection: Connection, *, older_than_days: int, limit: int) -> int:
    """Delete quarantined messages discarded longer ago than the retention; the action stays logged."""
    return connection.execute(
        text("""
            DELETE FROM recorded_messages WHERE record_id IN (
                SELECT record_id FROM recorded_messages
                WHERE kind = 'quarantine' AND state = 'discarded'
                  AND closed_at < statement_timestamp() - make_interval(days => :days) LIMIT :limit)
        """),
        {"days": older_than_days, "limit": limit},
    ).rowcount


# One that keeps coming back, for lack of a binding, waits a quarter of its age, up to a minute.
_IS_UNROUTED_AND_DUE = f"""
    state = 'open' AND reason = '{QuarantineReason.UNROUTED}' AND queue <> '{QUARANTINE_QUEUE}'
    AND last_seen_at + least((last_seen_at - first_seen_at) / 4, interval '1 minute') <= statement_timestamp()
"""


def find_unrouted_queues(connection: Connection) -> list[str]:
    """Return the queues of the authentic, unrouted messages that should be published again now."""
    return list(
        connection.scalars(text(f"SELECT DISTINCT queue FROM recorded_messages WHERE {_IS_UNROUTED_AND_DUE}"))
    )


def lock_unrouted(connection: Connection, queues: Sequence[str], *, limit: int) -> dict[UUID, Delivery]:
    """Lock the oldest such messages of these queues; return each as its queue should have received it."""
    rows = connection.execute(
        text(f"""
            SELECT record_id, queue, exchange, routing_key, body, content_type, message_type, headers
            FROM recorded_messages WHERE {_IS_UNROUTED_AND_DUE} AND queue = ANY(CAST(:queues AS text[]))
            ORDER BY first_seen_at, record_id LIMIT :limit FOR UPDATE SKIP LOCKED
        """),
        {"queues": list(queues), "limit": limit},
    )
    return {
        row.record_id: Delivery(
            queue_name=row.queue,
            exchange=row.exchange,
            routing_key=row.routing_key,
            body=row.body,
            content_type=row.content_type,
            type=row.message_type,
            headers={name: amqp_value(value) for name, value in row.headers.items()},
        )
        for row in rows
    }


def amqp_value(value: Any) -> object:  # noqa: ANN401 - any JSON value
    """Convert a header from its stored JSON form back to its AMQP value."""
    if isinstance(value, dict):
        if set(value) == {"base64"} and isinstance(value["base64"], str):
            try:
                return base64.b64decode(value["base64"], validate=True)
            except binascii.Error:
                return value
        return {name: amqp_value(inner) for name, inner in value.items()}
    if isinstance(value, list):
        return [amqp_value(inner) for inner in value]
    return value


def close_records(connection: Connection, record_ids: Sequence[UUID], *, state: RecordState) -> None:
    """Mark locked records of unprocessable messages as replayed or discarded."""
    connection.execute(
        text("""
            UPDATE recorded_messages SET state = :state, closed_at = clock_timestamp()
            WHERE record_id = ANY(CAST(:ids AS uuid[]))
        """),
        {"ids": list(record_ids), "state": state.value},
    )
