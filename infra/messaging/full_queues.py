"""
Backpressure for shops with full queues: their backlog must neither block other shops nor grow unbounded.

A full or missing queue is probed with one message at intervals. Beyond a limit, the shop's rows leave the
outbox and only the time range of their events is recorded. The events themselves are kept permanently. Once
the queue accepts messages again, that range is re-published page by page, with some duplicates.
"""

from collections.abc import Collection
from uuid import UUID

from sqlalchemy import Connection, text

from infra.messaging.outbox import MAX_BACK_OFF_SECONDS, StoredEvent, group_events, write_outbox
from infra.postgres.arrays import text_array
from ledger.ids import ShopId

_FIRST_PROBE_SECONDS = 1.0
_FIRST_ID = UUID(int=0)


def note_refused(connection: Connection, shop_ids: Collection[str]) -> None:
    """Record that these shops' queues refused a message; probe them later, with exponential backoff."""
    connection.execute(
        text("""
            INSERT INTO full_queues AS old (shop_id, since, probe_at, probes)
            SELECT shop_id, clock_timestamp(), clock_timestamp() + make_interval(secs => :first), 0
            FROM unnest(CAST(:shops AS text[])) AS shop_id ORDER BY shop_id
            ON CONFLICT (shop_id) DO UPDATE
            SET probes = old.probes + 1,
                probe_at = clock_timestamp() + make_interval(
                    secs => least(:most, :first * power(2, least(old.probes + 1, 10))))
        """),
        {
            "shops": text_array(sorted(shop_ids)),
            "first": _FIRST_PROBE_SECONDS,
            "most": MAX_BACK_OFF_SECONDS,
        },
    )


def note_taken(connection: Connection, shop_ids: Collection[str]) -> list[str]:
    """Record that these shops' queues accepted messages; return those that were marked as full."""
    return list(
        connection.execute(
            text("DELETE FROM full_queues WHERE shop_id = ANY(CAST(:shops AS text[])) RETURNING shop_id"),
            {"shops": text_array(sorted(shop_ids))},
        ).scalars()
    )


def set_aside(connection: Connection, shop_id: ShopId, *, most: int, limit: int) -> int:
    """Remove a shop's outbox backlog beyond `most` rows, up to `limit`; return how many were removed.

    The time range of their events is recorded, so that `bring_back` can queue them again.
    """
    return int(
        connection.execute(
            text("""
                WITH excess AS (
                    SELECT outbox_id FROM outbox WHERE published_at IS NULL AND shop_id = :shop
                    ORDER BY outbox_id OFFSET :most LIMIT :limit
                ),
                taken AS (
                    UPDATE outbox SET published_at = clock_timestamp() FROM excess
                    WHERE outbox.outbox_id = excess.outbox_id AND published_at IS NULL
                    RETURNING outbox.outbox_id, event_ids
                ),
                noted AS (
                    INSERT INTO set_aside_events AS old (shop_id, since, after_id, until, events)
                    SELECT :shop, min(e.occurred_at), :first, max(e.occurred_at), count(*)
                    FROM taken CROSS JOIN unnest(taken.event_ids) AS said(event_id)
                    JOIN events AS e ON e.event_id = said.event_id
                    HAVING count(*) > 0
                    ON CONFLICT (shop_id) DO UPDATE
                    SET after_id = CASE WHEN excluded.since <= old.since THEN :first ELSE old.after_id END,
                        since = least(old.since, excluded.since),
                        until = greatest(old.until, excluded.until),
                        events = old.events + excluded.events
                )
                SELECT count(*) FROM taken
            """),
            {"shop": shop_id, "most": most, "limit": limit, "first": _FIRST_ID},
        ).scalar_one()
    )


def find_full(connection: Connection) -> list[ShopId]:
    """Return the shops whose queues refused the last publish."""
    return list(connection.execute(text("SELECT shop_id FROM full_queues ORDER BY shop_id")).scalars())


def bring_back(connection: Connection, *, limit: int) -> int:
    """Requeue a page of the events that `set_aside` removed from the outbox; return how many.

    Picks one shop whose queue accepts messages again and that has no due rows; returns 0 if there is none.
    """
    span = connection.execute(
        text("""
            SELECT shop_id, since, after_id, until FROM set_aside_events AS s
            WHERE NOT EXISTS (SELECT FROM full_queues AS f WHERE f.shop_id = s.shop_id)
              AND NOT EXISTS (SELECT FROM outbox AS o WHERE o.shop_id = s.shop_id AND o.published_at IS NULL
                                AND o.next_attempt_at <= statement_timestamp())
            ORDER BY shop_id LIMIT 1 FOR UPDATE SKIP LOCKED
        """)
    ).one_or_none()
    if span is None:
        return 0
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
                WHERE shop_id = :shop AND (occurred_at, event_id) > (:since, CAST(:after AS uuid))
                  AND occurred_at <= :until
                ORDER BY occurred_at, event_id LIMIT :limit
            """),
            {
                "shop": span.shop_id,
                "since": span.since,
                "after": span.after_id,
                "until": span.until,
                "limit": limit,
            },
        )
    ]
    if page:
        now = connection.execute(text("SELECT clock_timestamp()")).scalar_one()
        write_outbox(connection, list(group_events(page)), now=now, grace_seconds=0)
        connection.execute(
            text("UPDATE set_aside_events SET since = :since, after_id = :after WHERE shop_id = :shop"),
            {"shop": span.shop_id, "since": page[-1].occurred_at, "after": page[-1].event_id},
        )
    if len(page) < limit:
        connection.execute(text("DELETE FROM set_aside_events WHERE shop_id = :shop"), {"shop": span.shop_id})
    return len(page)
