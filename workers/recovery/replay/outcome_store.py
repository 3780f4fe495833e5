"""SQL for what became of the events in the stream: their inbox rows, answers and password attempts."""

import json
from collections.abc import Collection, Sequence
from datetime import datetime
from hashlib import sha256
from typing import Final, NamedTuple
from uuid import UUID

from sqlalchemy import Connection, text

from infra.messaging.inbox import inbox_row_sql
from infra.messaging.signed_messages import unpack
from infra.postgres.arrays import uuid_array
from infra.postgres.lookups import FENCE, lookup_sql
from ledger.states import AttemptState
from schemas.envelope import Envelope
from schemas.inbound import INBOUND
from schemas.reasons import Reason

_REJECTIONS: Final = sorted({model.REJECTED for model in INBOUND.values() if model.REJECTED})
_BY_ID: Final = "CAST(:ids AS uuid[])"


class InboxRow(NamedTuple):
    """An inbox row, with its answer's time if there is one, and the answer's data if it is a rejection."""

    type: str
    content_hash: bytes
    received_at: datetime
    proof_id: UUID | None
    answer_id: UUID | None
    answered_at: datetime | None
    rejection: dict[str, str] | None


def find_inbox_rows(
    connection: Connection, keys: Sequence[tuple[str, str]]
) -> dict[tuple[str, str], InboxRow]:
    """Return the rows of these events, by source and id."""
    rows = connection.execute(
        text(f"""
            SELECT g.source, g.id, i.type, i.content_hash, i.received_at, i.proof_id, i.answer_id,
                   e.occurred_at, e.rejection
            FROM unnest(CAST(:sources AS text[]), CAST(:ids AS text[])) AS g (source, id)
            CROSS JOIN LATERAL {inbox_row_sql("g.source", "g.id")} AS i
            LEFT JOIN LATERAL (
                SELECT occurred_at,
                       CASE WHEN type = ANY(CAST(:rejections AS text[])) THEN CAST(data AS text) END
                FROM events WHERE event_id = i.answer_id {FENCE}
            ) AS e (occurred_at, rejection) ON true
        """),
        {"sources": [key[0] for key in keys], "ids": [key[1] for key in keys], "rejections": _REJECTIONS},
    )
    return {
        (row.source, row.id): InboxRow(
            type=row.type,
            content_hash=bytes(row.content_hash),
            received_at=row.received_at,
            proof_id=row.proof_id,
            answer_id=row.answer_id,
            answered_at=row.occurred_at,
            rejection=row.rejection and json.loads(row.rejection),
        )
        for row in rows
    }


class AttemptRow(NamedTuple):
    state: AttemptState
    sealed_id: UUID | None
    is_replayed: bool
    decided_at: datetime | None


def find_attempts(connection: Connection, attempt_ids: Collection[UUID]) -> dict[UUID, AttemptRow]:
    columns = "attempt_id, state, sealed_id, is_replayed, decided_at"
    query = text(lookup_sql("password_attempts", columns, {"attempt_id": _BY_ID}))
    return {
        row.attempt_id: AttemptRow(AttemptState(row.state), row.sealed_id, row.is_replayed, row.decided_at)
        for row in connection.execute(query, {"ids": uuid_array(attempt_ids)})
    }


def find_booked_bodies(connection: Connection, proof_ids: Collection[UUID]) -> set[tuple[UUID, str]]:
    """Return each of these proofs with the SHA-256, in hex, of each message that it has."""
    query = text(lookup_sql("signed_messages", "proof_id, messages", {"proof_id": _BY_ID}))
    return {
        (row.proof_id, kept.sha256 or sha256(kept.message.body).hexdigest())
        for row in connection.execute(query, {"ids": uuid_array(proof_ids)})
        for kept in unpack(bytes(row.messages))
    }


def find_refused_bank_events(connection: Connection, *, since: datetime) -> list[Envelope]:
    """Return the envelopes of banks' events that were refused as conflicts. They get no answer."""
    bodies = connection.scalars(
        text("SELECT body FROM recorded_messages WHERE reason = :reason AND last_seen_at > :since"),
        {"reason": Reason.CONFLICTING_DUPLICATE.value, "since": since},
    )
    return [
        Envelope(event["id"], event["source"], event["type"], event["data"])
        for event in map(json.loads, bodies)
    ]
