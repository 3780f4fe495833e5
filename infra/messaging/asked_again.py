"""
Answers to duplicate requests: events that repeat an earlier event's request.

The original answer is re-published unchanged, plus a `reply_only` copy with its own id and `asked_again_by`,
so a client that waits for the duplicate's answer finds it. If the answer does not exist yet, the request is
recorded and the relay sends the copy later.
"""

import json
from collections.abc import Iterable, Sequence
from datetime import datetime
from uuid import UUID

from sqlalchemy import Connection, text

from infra.messaging.outbox import StoredEvent
from infra.postgres.bulk import insert_rows
from infra.postgres.tables import asked_again
from ledger.ids import ShopId, derive_id

# Shop, the duplicate event's id, and the ids of the possible answers to the original.
Asked = tuple[ShopId, str, tuple[UUID, ...]]


def copy_id(answer_id: UUID, event_id: str) -> UUID:
    """Return the event id for the copy of an answer that is sent to a duplicate request."""
    return derive_id(f"asked_again:{event_id}", answer_id)


def copy_answers(
    connection: Connection, answers: Iterable[StoredEvent], asked: Sequence[Asked], *, now: datetime
) -> list[StoredEvent]:
    """Return copies of the original answers for duplicate requests; record those with no answer yet."""
    known = {answer.event_id: answer for answer in answers}
    copies: dict[UUID, StoredEvent] = {}
    missing: list[dict[str, object]] = []
    for shop_id, event_id, answer_ids in asked:
        emitted = [known[answer_id] for answer_id in answer_ids if answer_id in known]
        for answer in emitted:
            data = json.loads(answer.data) | {"asked_again_by": event_id, "reply_only": True}
            id_ = copy_id(answer.event_id, event_id)
            copies[id_] = StoredEvent(
                event_id=id_, shop_id=answer.shop_id, type=answer.type, occurred_at=now, data=json.dumps(data)
            )
        if not emitted:
            # Wait for whichever of the possible answers comes first.
            missing += [
                {"shop_id": shop_id, "event_id": event_id, "answer_id": answer_id, "asked_at": now}
                for answer_id in answer_ids
            ]
    if missing:
        insert_rows(connection, asked_again, missing, skip_existing=True)
    return list(copies.values())


def take_answered(connection: Connection, *, limit: int) -> list[Asked]:
    """Remove and return the recorded duplicate requests whose original now has at least one answer."""
    answered: dict[tuple[ShopId, str], list[UUID]] = {}
    for row in connection.execute(
        text("""
            DELETE FROM asked_again AS asked
            USING (SELECT DISTINCT a.shop_id, a.event_id FROM asked_again AS a
                   JOIN events AS e ON e.event_id = a.answer_id LIMIT :limit) AS due
            WHERE (asked.shop_id, asked.event_id) = (due.shop_id, due.event_id)
            RETURNING asked.shop_id, asked.event_id, asked.answer_id
        """),
        {"limit": limit},
    ):
        answered.setdefault((row.shop_id, row.event_id), []).append(row.answer_id)
    return [(shop_id, event_id, tuple(sorted(ids))) for (shop_id, event_id), ids in answered.items()]
