"""SQL for shops' requests: rate-limit allowances on the primary, and stored events to re-publish."""

from collections.abc import Collection, Mapping, Sequence
from datetime import datetime
from typing import Final
from uuid import UUID

from sqlalchemy import Connection, text

from accounting.retention.horizon_store import ARCHIVED_EVENT_TYPES
from infra.messaging.outbox import StoredEvent
from infra.postgres.arrays import text_array
from ledger.ids import ShopId
from schemas.answers import ANSWERS
from workers.query.service.decisions import Allowance

MAX_REPEATED: Final = 10_000
# Limit on the events' text per page; the rest goes on the next page.
_MAX_REPEATED_BYTES: Final = 16 << 20
_EVENTS_READ_AT_ONCE: Final = 1_000
# A shop's events scanned per page, however few match; the rest goes on the next page.
_LOOKED_AT: Final = 50_000

_LAST_ID: Final = UUID(int=(1 << 128) - 1)
# An event's sort key within its shop: time and id.
Place = tuple[datetime, UUID]


def find_known(connection: Connection, keys: Collection[tuple[str, str]]) -> set[tuple[str, str]]:
    """Return those events, by source and id, that were already received."""
    return {
        (row.source, row.event_id)
        for row in connection.execute(
            text("""
                SELECT source, event_id FROM inbox WHERE (source, event_id) IN (
                    SELECT * FROM unnest(CAST(:sources AS text[]), CAST(:ids AS text[]))
                )
            """),
            {"sources": [source for source, _ in keys], "ids": [event_id for _, event_id in keys]},
        )
    }


def lock_allowances(connection: Connection, shop_ids: Collection[str]) -> dict[str, Allowance]:
    """Lock and return the shops' allowances, in id order; a shop that never asked is omitted."""
    shops = text_array(sorted(shop_ids))
    connection.execute(
        text("""
            INSERT INTO question_allowances (shop_id) SELECT unnest(CAST(:shops AS text[]))
            ON CONFLICT DO NOTHING
        """),
        {"shops": shops},
    )
    return {
        row.shop_id: Allowance(row.questions, row.counted_at)
        for row in connection.execute(
            text("""
                SELECT shop_id, questions, counted_at FROM question_allowances
                WHERE shop_id = ANY(CAST(:shops AS text[])) ORDER BY shop_id FOR UPDATE
            """),
            {"shops": shops},
        )
        if row.counted_at is not None
    }


def write_allowances(connection: Connection, allowances: Mapping[str, Allowance]) -> None:
    shops = sorted(allowances)
    connection.execute(
        text("""
            UPDATE question_allowances AS old SET questions = given.questions, counted_at = given.counted_at
            FROM unnest(CAST(:shops AS text[]), CAST(:questions AS double precision[]),
                        CAST(:moments AS timestamptz[])) AS given(shop_id, questions, counted_at)
            WHERE old.shop_id = given.shop_id
        """),
        {
            "shops": shops,
            "questions": [allowances[shop].questions for shop in shops],
            "moments": [allowances[shop].at for shop in shops],
        },
    )


def charge(connection: Connection, shop_id: ShopId, questions: int) -> None:
    """Charge an expensive answer to the shop's allowance as several requests."""
    connection.execute(
        text("UPDATE question_allowances SET questions = questions - :questions WHERE shop_id = :shop"),
        {"shop": shop_id, "questions": questions},
    )


def read_events(
    connection: Connection,
    shop_id: ShopId,
    types: Sequence[str] | None,
    *,
    at: datetime,
    after: UUID,
    until: datetime,
    complete_from: datetime | None = None,
) -> tuple[list[StoredEvent], Place | None]:
    """
    Return a page of stored events, oldest first, and the position to resume after, if any.

    Archived events, those before `complete_from`, are left out: retention may delete them at any moment.
    """
    edge = _find_edge(connection, shop_id, at=at, after=after, until=until)
    last_at, last = edge or (until, _LAST_ID)
    events: list[StoredEvent] = []
    size = 0
    while True:
        page = connection.execute(
            text(f"""
                SELECT event_id, type, occurred_at, CAST(data AS text) AS data FROM events
                WHERE shop_id = :shop AND (occurred_at, event_id) > (:at, CAST(:after AS uuid))
                  AND (occurred_at, event_id) <= (:last_at, CAST(:last AS uuid)) AND occurred_at < :until
                  AND type <> ALL(CAST(:answers AS text[]))
                  AND (type IN {ARCHIVED_EVENT_TYPES} AND occurred_at < :complete_from) IS NOT TRUE
                  {"AND type = ANY(CAST(:types AS text[]))" if types is not None else ""}
                ORDER BY occurred_at, event_id LIMIT :limit
            """),
            {
                "shop": shop_id,
                "at": at,
                "after": after,
                "last_at": last_at,
                "last": last,
                "until": until,
                "complete_from": complete_from,
                "answers": sorted(ANSWERS),
                "limit": _EVENTS_READ_AT_ONCE,
                **({"types": list(types)} if types is not None else {}),
            },
        ).all()
        for row in page:
            if len(events) == MAX_REPEATED or size > _MAX_REPEATED_BYTES:
                return events, (events[-1].occurred_at, events[-1].event_id)
            event = StoredEvent(
                event_id=row.event_id,
                shop_id=shop_id,
                type=row.type,
                occurred_at=row.occurred_at,
                data=row.data,
            )
            events.append(event)
            size += len(row.data)
        if len(page) < _EVENTS_READ_AT_ONCE:
            return events, edge
        at = page[-1].occurred_at
        after = page[-1].event_id


def _find_edge(
    connection: Connection, shop_id: ShopId, *, at: datetime, after: UUID, until: datetime
) -> Place | None:
    """Return the last event that one request may scan; None if the scan limit is not reached."""
    row = connection.execute(
        text("""
            SELECT occurred_at, event_id FROM events
            WHERE shop_id = :shop AND (occurred_at, event_id) > (:at, CAST(:after AS uuid))
              AND occurred_at < :until
            ORDER BY occurred_at, event_id LIMIT 1 OFFSET :others
        """),
        {"shop": shop_id, "at": at, "after": after, "until": until, "others": _LOOKED_AT - 1},
    ).one_or_none()
    return None if row is None else (row.occurred_at, row.event_id)
