"""SQL for uploads that wait for the connector's dry run. Only the connector can write an answer."""

from dataclasses import dataclass
from datetime import datetime
from typing import Final

import msgspec
from sqlalchemy import Connection, text

from banks.iso20022.added.preview import PATIENCE_SECONDS, Answer

# How long an answer stands in for a new dry run, unless a file is read meanwhile.
_FRESH_SECONDS: Final = 60
_KEPT_SECONDS: Final = 600
_IS_OVERDUE: Final = f"asked_at < clock_timestamp() - interval '{PATIENCE_SECONDS} seconds'"


@dataclass(frozen=True, slots=True)
class PreviewRequest:
    """The fields of an `Upload`, with its content encrypted to the connector."""

    name: str
    sealed: bytes
    added_at: datetime | None
    reply_key: str | None


@dataclass(frozen=True, slots=True)
class Progress:
    """How far the latest request with some key has come."""

    is_answered: bool
    is_overdue: bool
    is_outdated: bool


def insert_request(connection: Connection, key: str, request: PreviewRequest) -> None:
    connection.execute(
        text("""
            INSERT INTO connector.previews (request_key, name, sealed, added_at, reply_key, asked_at)
            VALUES (:key, :name, :sealed, :added_at, :reply_key, clock_timestamp())
        """),
        {"key": key, **{name: getattr(request, name) for name in PreviewRequest.__slots__}},
    )


def find_progress(connection: Connection, key: str) -> Progress | None:
    row = connection.execute(
        text(f"""
            SELECT answered_at IS NOT NULL AS is_answered, {_IS_OVERDUE} AS is_overdue,
                   coalesce(answered_at < greatest(
                       clock_timestamp() - interval '{_FRESH_SECONDS} seconds',
                       (SELECT max(received_at) FROM connector.received_files)), false) AS is_outdated
            FROM connector.previews WHERE request_key = :key ORDER BY preview_id DESC LIMIT 1
        """),
        {"key": key},
    ).mappings()
    return next((Progress(**found) for found in row), None)


def find_answer(connection: Connection, key: str) -> Answer | None:
    """Return the answer to the latest request with this key."""
    answer = connection.scalar(
        text(
            "SELECT answer FROM connector.previews WHERE request_key = :key ORDER BY preview_id DESC LIMIT 1"
        ),
        {"key": key},
    )
    return None if answer is None else msgspec.json.decode(answer, type=Answer)


def find_next_request(connection: Connection) -> tuple[int, PreviewRequest] | None:
    """Return the oldest request for whose answer someone still waits, with its id."""
    row = connection.execute(
        text(f"""
            SELECT preview_id, name, sealed, added_at, reply_key FROM connector.previews
            WHERE answered_at IS NULL AND NOT {_IS_OVERDUE} ORDER BY preview_id LIMIT 1
        """)
    ).one_or_none()
    if row is None:
        return None
    return row.preview_id, PreviewRequest(row.name, bytes(row.sealed), row.added_at, row.reply_key)


def write_answer(connection: Connection, preview_id: int, answer: Answer) -> None:
    connection.execute(
        text("""
            UPDATE connector.previews SET answer = :answer, answered_at = clock_timestamp(), sealed = NULL
            WHERE preview_id = :id
        """),
        {"id": preview_id, "answer": msgspec.json.encode(answer)},
    )


def delete_old_previews(connection: Connection) -> None:
    connection.execute(
        text(f"""
            DELETE FROM connector.previews
            WHERE asked_at < clock_timestamp() - interval '{_KEPT_SECONDS} seconds'
        """)
    )
