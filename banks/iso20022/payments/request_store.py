"""SQL for operators' requests to the connector, and its encrypted answers.

`approvals` inserts a request once it has checked the operator's role. Only the connector can write an answer,
and only the requester, who holds the private half of `reply_key` in memory, can decrypt it.
"""

import json
from collections.abc import Mapping
from datetime import datetime
from typing import Any, Final, NamedTuple

from sqlalchemy import Connection, Row, text

LAPSE_SECONDS: Final = 60
# How long a failed download can be repeated.
ANSWER_SECONDS: Final = 3_600
# Changes with a restart, a failover or a restore, any of which may revive a request that was answered.
_EPOCH = "extract(epoch FROM pg_postmaster_start_time()) || pg_relation_filepath('connector.file_requests')"
_IS_LIVE = f"(epoch = {_EPOCH} AND requested_at > clock_timestamp() - interval '{LAPSE_SECONDS} seconds')"


class FileRequest(NamedTuple):
    """A request to take the waiting payments or, with `message_id`, to see that file's payees."""

    request_id: int
    reply_key: str
    operator: str
    message_id: str | None
    is_live: bool
    has_ended: bool
    # Why it was not answered, or not in full.
    problem: str | None


_REQUESTS = f"""
    SELECT request_id, reply_key, operator, message_id, {_IS_LIVE}, ended_at IS NOT NULL, problem
    FROM connector.file_requests
"""


def insert_request(
    connection: Connection, *, reply_key: str, operator: str, message_id: str | None, requested_at: datetime
) -> int | None:
    """Store a request and return its id; None if another request has this key."""
    request_id: int | None = connection.scalar(
        text(f"""
            INSERT INTO connector.file_requests (reply_key, operator, message_id, requested_at, epoch)
            VALUES (:key, :operator, :file, :at, {_EPOCH}) ON CONFLICT DO NOTHING RETURNING request_id
        """),
        {"key": reply_key, "operator": operator, "file": message_id, "at": requested_at},
    )
    return request_id


def may_be_restored(connection: Connection, requested_at: datetime) -> bool:
    """Whether the database server has started, or has been found to lack data, since this time."""
    query = text("""
        SELECT pg_postmaster_start_time() > :at OR EXISTS (SELECT FROM forgotten WHERE found_at > :at)
    """)
    return bool(connection.scalar(query, {"at": requested_at}))


def _as_request(row: Row[*tuple[Any, ...]]) -> FileRequest:
    request_id, reply_key, operator, message_id, is_live, has_ended, problem = row
    return FileRequest(
        request_id=request_id,
        reply_key=reply_key,
        operator=operator,
        message_id=message_id,
        is_live=is_live,
        has_ended=has_ended,
        problem=problem,
    )


def find_request(connection: Connection, reply_key: str) -> FileRequest | None:
    row = connection.execute(text(f"{_REQUESTS} WHERE reply_key = :key"), {"key": reply_key}).one_or_none()
    return None if row is None else _as_request(row)


def find_open_requests(connection: Connection) -> list[FileRequest]:
    """Return the requests that have not ended, oldest first, including those that have lapsed."""
    rows = connection.execute(text(f"{_REQUESTS} WHERE ended_at IS NULL ORDER BY request_id"))
    return [_as_request(row) for row in rows]


def is_open(connection: Connection, request: FileRequest) -> bool:
    """Whether a request may still be answered."""
    stored = find_request(connection, request.reply_key)
    return stored is not None and stored.is_live and not stored.has_ended


def log_take(connection: Connection, request: FileRequest, message_id: str) -> bool:
    """Record in the action log who gets a file; False if the log lacks the request."""
    query = text("""
        SELECT note_file_taken(:request, :file, count(*), CAST(sum(amount_minor) AS bigint), min(currency))
        FROM connector.transfers WHERE message_id = :file
    """)
    return bool(connection.scalar(query, {"request": request.request_id, "file": message_id}))


def insert_answer(
    connection: Connection,
    request: FileRequest,
    message_id: str,
    sealed: Mapping[str, str],
    *,
    upload_step: int | None,
) -> None:
    """Store an answer. `upload_step` is the step at which a taken file counts as submitted."""
    connection.execute(
        text("""
            INSERT INTO connector.file_answers (request_id, message_id, upload_step, sealed)
            SELECT request_id, :file, :step, :sealed FROM connector.file_requests WHERE reply_key = :key
            ON CONFLICT DO NOTHING
        """),
        {"key": request.reply_key, "file": message_id, "step": upload_step, "sealed": json.dumps(sealed)},
    )


def end_request(connection: Connection, request: FileRequest, problem: str | None) -> None:
    connection.execute(
        text("""
            UPDATE connector.file_requests SET ended_at = clock_timestamp(), problem = :problem
            WHERE reply_key = :key
        """),
        {"key": request.reply_key, "problem": problem},
    )


def find_taken_files(connection: Connection, reply_key: str) -> list[str]:
    """Return the files that a request has got, except those that were resolved or taken again since."""
    query = text("""
        SELECT a.message_id FROM connector.file_requests AS r
        JOIN connector.file_answers AS a USING (request_id)
        JOIN connector.payment_files AS f ON f.message_id = a.message_id
        WHERE r.reply_key = :key AND f.upload_step = a.upload_step AND f.upload_stage = 'submitted'
        ORDER BY f.created_at, f.message_id
    """)
    return [*connection.scalars(query, {"key": reply_key})]


def find_answer(connection: Connection, reply_key: str, message_id: str) -> str | None:
    query = text("""
        SELECT sealed FROM connector.file_requests AS r JOIN connector.file_answers AS a USING (request_id)
        WHERE r.reply_key = :key AND a.message_id = :file
    """)
    sealed: str | None = connection.scalar(query, {"key": reply_key, "file": message_id})
    return sealed


def delete_old_requests(connection: Connection) -> None:
    """Delete old requests with their answers."""
    connection.execute(
        text(f"""
            DELETE FROM connector.file_requests
            WHERE requested_at < clock_timestamp() - interval '{ANSWER_SECONDS} seconds'
        """)
    )
