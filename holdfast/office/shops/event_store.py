"""SQL for `holdfast events replay`: a shop's events in order, a page at a time."""

from collections.abc import Iterator
from dataclasses import dataclass
from datetime import datetime
from uuid import UUID

from sqlalchemy import Connection, Engine, text

from infra.messaging.outbox import StoredEvent
from ledger.ids import ShopId

_FIRST_ID = UUID(int=0)


@dataclass(frozen=True, slots=True)
class Span:
    """A shop and the time range of its events to read: `since` inclusive, `until` exclusive."""

    shop_id: ShopId
    since: datetime
    until: datetime


def count_events(connection: Connection, span: Span) -> int:
    """Count the shop's events in the time range."""
    return int(
        connection.execute(
            text("""
                SELECT count(*) FROM events
                WHERE shop_id = :shop AND occurred_at >= :since AND occurred_at < :until
            """),
            {"shop": span.shop_id, "since": span.since, "until": span.until},
        ).scalar_one()
    )


def read_pages(engine: Engine, span: Span, *, size: int) -> Iterator[list[StoredEvent]]:
    """Read the shop's events in the time range, oldest first, with one short transaction per page."""
    at = span.since
    after = _FIRST_ID
    while True:
        with engine.connect() as connection:
            page = [
                StoredEvent(
                    event_id=row.event_id,
                    shop_id=row.shop_id,
                    type=row.type,
                    occurred_at=row.occurred_at,
                    data=row.data,
                )
                for row in connection.execute(
                    text("""
                        SELECT event_id, shop_id, type, occurred_at, CAST(data AS text) AS data FROM events
                        WHERE shop_id = :shop AND (occurred_at, event_id) > (:at, CAST(:after AS uuid))
                          AND occurred_at < :until
                        ORDER BY occurred_at, event_id LIMIT :size
                    """),
                    {"shop": span.shop_id, "at": at, "after": after, "until": span.until, "size": size},
                )
            ]
        if not page:
            return
        yield page
        at = page[-1].occurred_at
        after = page[-1].event_id
