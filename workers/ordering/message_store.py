"""SQL for the messages of pending events, which the overdue scan resends if a delay queue loses them."""

from collections.abc import Collection, Sequence
from dataclasses import asdict, dataclass, fields
from datetime import timedelta
from hashlib import sha256
from typing import Final

from sqlalchemy import Connection, text

# No delay is as long as an hour, so a later time means that the clock was set back.
_IS_OVERDUE: Final = """(due_at < statement_timestamp() - make_interval(secs => :grace)
                         OR due_at > statement_timestamp() + interval '1 hour')"""


@dataclass(frozen=True, slots=True)
class PendingMessage:
    """An authentic message with its three signature headers, as text."""

    queue: str
    type: str
    is_batch: bool
    webhook_id: str
    webhook_timestamp: str
    signature: str
    body: bytes
    is_sealed: bool
    is_replayed: bool
    attempt: int

    @property
    def digest(self) -> bytes:
        return sha256(f"{self.signature}\n".encode() + self.body).digest()


_COLUMNS: Final = [field.name for field in fields(PendingMessage)]


def save_messages(connection: Connection, delayed: Sequence[tuple[PendingMessage, timedelta]]) -> None:
    """Store messages, each with the longest time until its delayed copy should return."""
    rows = [{"digest": message.digest, "delay": delay, **asdict(message)} for message, delay in delayed]
    connection.execute(
        text(f"""
            INSERT INTO pending_messages (digest, due_at, {", ".join(_COLUMNS)})
            VALUES (:digest, clock_timestamp() + :delay, {", ".join(f":{name}" for name in _COLUMNS)})
            ON CONFLICT (digest) DO UPDATE
            SET due_at = excluded.due_at, attempt = excluded.attempt, is_replayed = excluded.is_replayed
        """),
        sorted(rows, key=lambda row: row["digest"]),
    )


def delete_finished_messages(connection: Connection) -> None:
    """Delete the messages that have no pending event left, or that operators must replay or discard."""
    connection.execute(text("SELECT delete_finished_messages()"))


def find_overdue_queues(connection: Connection, *, grace_seconds: float) -> list[str]:
    """Return the queues to which a message should have returned by now."""
    return list(
        connection.scalars(
            text(f"SELECT DISTINCT queue FROM pending_messages WHERE {_IS_OVERDUE}"), {"grace": grace_seconds}
        )
    )


def take_overdue_messages(
    connection: Connection, queues: Collection[str], *, grace_seconds: float, limit: int
) -> list[PendingMessage]:
    """Return the oldest overdue messages of these queues; they become overdue again after the grace."""
    rows = connection.execute(
        text(f"""
            WITH taken AS (
                UPDATE pending_messages SET due_at = statement_timestamp() WHERE digest = ANY(ARRAY(
                    SELECT digest FROM pending_messages
                    WHERE queue = ANY(CAST(:queues AS text[])) AND {_IS_OVERDUE}
                    ORDER BY due_at LIMIT :limit FOR UPDATE SKIP LOCKED))
                RETURNING *
            )
            SELECT {", ".join(_COLUMNS)} FROM taken ORDER BY stored_at
        """),
        {"queues": list(queues), "grace": grace_seconds, "limit": limit},
    )
    return [PendingMessage(**row._asdict()) for row in rows]
