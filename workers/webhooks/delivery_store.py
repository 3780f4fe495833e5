"""
SQL for the events that wait for a shop's endpoint. Lock the shop first: see `store.lock_shop`.

A delivery holds a copy of its event, so nothing that deletes old events can drop it. A delivered one stays
until the check for missed events has passed it.
"""

from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any, Final
from uuid import UUID

from sqlalchemy import Connection, Result, text

from infra.messaging.outbox import REPLY_ONLY_KEY, StoredEvent
from infra.postgres.arrays import array_of, text_array, uuid_array
from infra.postgres.lookups import FENCE
from ledger.ids import ShopId
from workers.webhooks.decisions import CATCH_UP_SECONDS, TEST_EVENT
from workers.webhooks.store import State

# The table of deliveries is often almost empty. A plan kept from such a time would scan a later backlog.
PREFER_INDEXES: Final = "SELECT set_config('enable_seqscan', 'off', true)"
_PAGE: Final = 5_000
_BEFORE_ALL: Final = datetime(2000, 1, 1, tzinfo=UTC)
_EVENT: Final = "event_id, shop_id, type, occurred_at, CAST(data AS text) AS data"
_DELIVERY: Final = f"""
    {_EVENT}, attempts, CASE WHEN attempts > 0 THEN greatest(first_failed_at, queued_at) END AS failing_since
"""
_INSERT: Final = """
    INSERT INTO webhook_deliveries AS old (shop_id, event_id, type, occurred_at, data, next_attempt_at)
"""
_IS_WANTED: Final = f"""(cardinality(CAST(:types AS text[])) = 0 OR type = ANY(CAST(:types AS text[])))
    AND NOT (CAST(:facts_only AS boolean) AND strpos(CAST(data AS text), '{REPLY_ONLY_KEY}') > 0)"""


@dataclass(frozen=True, slots=True)
class Delivery:
    """An undelivered event, the number of its failed attempts, and the time of the first."""

    event: StoredEvent
    attempts: int
    failing_since: datetime | None


@dataclass(frozen=True, slots=True)
class Outcome:
    """What an attempt changes in its delivery; without `retry_seconds` the delivery ends."""

    event_id: UUID
    status: str
    retry_seconds: int | None


def _of_shop(state: State) -> dict[str, object]:
    endpoint = state.endpoint
    return {
        "shop": state.shop_id,
        "types": text_array(list(endpoint.types)),
        "facts_only": endpoint.facts_only,
    }


def insert_deliveries(connection: Connection, state: State, event_ids: Collection[UUID]) -> int:
    """
    Queue those of these events that are the shop's and that it wants; return how many are the shop's.

    An event that was delivered before is queued again, as `holdfast events replay` expects.
    """
    return int(
        connection.execute(
            text(f"""
                WITH own AS (
                    SELECT event.* FROM unnest(CAST(:ids AS uuid[])) AS given(id) CROSS JOIN LATERAL (
                        SELECT * FROM events WHERE event_id = given.id {FENCE}) AS event
                    WHERE shop_id = :shop
                ),
                queued AS (
                    {_INSERT}
                    SELECT shop_id, event_id, type, occurred_at, data,
                           least(occurred_at, statement_timestamp())
                    FROM own WHERE {_IS_WANTED}
                    ON CONFLICT (shop_id, event_id) DO UPDATE
                    SET ended_at = NULL, attempts = 0, last_status = NULL, queued_at = excluded.queued_at,
                        next_attempt_at = excluded.next_attempt_at, catch_ups_left = DEFAULT
                    WHERE old.ended_at IS NOT NULL
                )
                SELECT count(*) FROM own
            """),
            _of_shop(state) | {"ids": uuid_array(list(event_ids))},
        ).scalar_one()
    )


def insert_test(connection: Connection, event: StoredEvent) -> None:
    """Queue a test event ahead of all others."""
    connection.execute(
        text(f"{_INSERT} VALUES (:shop, :id, :type, :at, CAST(:data AS json), :due)"),
        {
            "shop": event.shop_id,
            "id": event.event_id,
            "type": event.type,
            "at": event.occurred_at,
            "data": event.data,
            "due": _BEFORE_ALL,
        },
    )


def find_page_end(connection: Connection, state: State, until: datetime) -> datetime:
    """Return where the next page of the shop's unchecked events ends; `until` at the latest."""
    end: datetime | None = connection.scalar(
        text("""
            SELECT occurred_at FROM events WHERE shop_id = :shop AND occurred_at > :since
              AND occurred_at <= :until
            ORDER BY occurred_at OFFSET :page LIMIT 1
        """),
        {"shop": state.shop_id, "since": state.checked_until, "until": until, "page": _PAGE},
    )
    return end or until


def insert_missed(connection: Connection, state: State, until: datetime) -> int:
    """Queue the wanted events from `checked_until` to `until` that have no delivery; return how many."""
    return connection.execute(
        text(f"""
            {_INSERT}
            SELECT shop_id, event_id, type, occurred_at, data, occurred_at FROM events
            WHERE shop_id = :shop AND occurred_at > :since AND occurred_at <= :until AND {_IS_WANTED}
            ON CONFLICT (shop_id, event_id) DO NOTHING
        """),
        _of_shop(state) | {"since": state.checked_until, "until": until},
    ).rowcount


def delete_ended(connection: Connection, shop_id: ShopId, until: datetime) -> bool:
    """Delete a page of the ended deliveries of events up to a time; return whether more may be left."""
    deleted = connection.execute(
        text("""
            DELETE FROM webhook_deliveries WHERE ctid = ANY(ARRAY(
                SELECT ctid FROM webhook_deliveries
                WHERE shop_id = :shop AND ended_at IS NOT NULL AND occurred_at <= :until LIMIT :page))
        """),
        {"shop": shop_id, "until": until, "page": _PAGE},
    )
    return deleted.rowcount == _PAGE


def find_due(
    connection: Connection, shop_id: ShopId, *, besides: Collection[UUID], limit: int
) -> list[Delivery]:
    """Return the deliveries that have been due for longest."""
    rows = connection.execute(
        text(f"""
            SELECT {_DELIVERY} FROM webhook_deliveries
            WHERE shop_id = :shop AND ended_at IS NULL AND next_attempt_at <= statement_timestamp()
              AND event_id <> ALL (CAST(:besides AS uuid[]))
            ORDER BY next_attempt_at LIMIT :limit
        """),
        {"shop": shop_id, "besides": uuid_array(list(besides)), "limit": limit},
    )
    return _read_deliveries(rows)


def find_probe(connection: Connection, shop_id: ShopId) -> list[Delivery]:
    """Return the one delivery that is least likely to be refused for its content, due or not."""
    rows = connection.execute(
        text(f"""
            SELECT {_DELIVERY} FROM webhook_deliveries WHERE shop_id = :shop AND event_id = (
                SELECT event_id FROM webhook_deliveries WHERE shop_id = :shop AND ended_at IS NULL
                ORDER BY type <> :test, attempts, occurred_at DESC LIMIT 1)
        """),
        {"shop": shop_id, "test": TEST_EVENT},
    )
    return _read_deliveries(rows)


def _read_deliveries(rows: Result[*tuple[Any, ...]]) -> list[Delivery]:
    return [Delivery(StoredEvent(*event), attempts, since) for *event, attempts, since in rows.all()]


def write_outcomes(connection: Connection, shop_id: ShopId, outcomes: Sequence[Outcome]) -> None:
    # One probe for each row. With stale statistics, a join on the key can read all of the shop's deliveries.
    connection.execute(
        text(f"""
            UPDATE webhook_deliveries AS d
            SET attempts = attempts + 1, last_status = given.status,
                first_failed_at = CASE WHEN attempts = 0 AND given.seconds IS NOT NULL THEN clock_timestamp()
                                       ELSE first_failed_at END,
                ended_at = CASE WHEN given.seconds IS NULL THEN clock_timestamp() ELSE ended_at END,
                next_attempt_at = clock_timestamp() + make_interval(secs => coalesce(given.seconds, 0))
            FROM unnest(CAST(:ids AS uuid[]), CAST(:statuses AS text[]), CAST(:seconds AS integer[]))
                AS given(event_id, status, seconds)
            CROSS JOIN LATERAL (
                SELECT ctid FROM webhook_deliveries
                WHERE shop_id = :shop AND event_id = given.event_id {FENCE}
            ) AS found
            WHERE d.ctid = found.ctid
        """),
        {
            "shop": shop_id,
            "ids": uuid_array([outcome.event_id for outcome in outcomes]),
            "statuses": text_array([outcome.status for outcome in outcomes]),
            "seconds": array_of([outcome.retry_seconds for outcome in outcomes]),
        },
    )


def catch_up(connection: Connection, shop_id: ShopId) -> None:
    """
    Spread later retries over the next minute. An event that is refused for ever runs out of catch-ups.

    The shop is locked meanwhile, so this takes one page. Each further success takes the next.
    """
    connection.execute(
        text(f"""
            UPDATE webhook_deliveries
            SET next_attempt_at = statement_timestamp() + random() * interval '{CATCH_UP_SECONDS} seconds',
                catch_ups_left = catch_ups_left - 1
            WHERE ctid = ANY(ARRAY(
                SELECT ctid FROM webhook_deliveries
                WHERE shop_id = :shop AND ended_at IS NULL AND attempts > 0 AND catch_ups_left > 0
                  AND next_attempt_at > statement_timestamp() + interval '{CATCH_UP_SECONDS} seconds'
                ORDER BY next_attempt_at LIMIT :page))
        """),
        {"shop": shop_id, "page": _PAGE},
    )


def make_due(connection: Connection, shop_id: ShopId) -> None:
    """End the wait of all deliveries that wait for a retry."""
    connection.execute(
        text("""
            UPDATE webhook_deliveries SET next_attempt_at = statement_timestamp()
            WHERE shop_id = :shop AND ended_at IS NULL AND next_attempt_at > statement_timestamp()
        """),
        {"shop": shop_id},
    )


def count_undelivered(connection: Connection, shop_id: ShopId) -> int:
    return int(
        connection.execute(
            text("""
                SELECT count(*) FROM webhook_deliveries
                WHERE shop_id = :shop AND ended_at IS NULL AND type <> :test
            """),
            {"shop": shop_id, "test": TEST_EVENT},
        ).scalar_one()
    )


def read_undelivered(connection: Connection, shop_id: ShopId) -> Iterator[list[StoredEvent]]:
    """Yield a shop's undelivered events in pages, oldest first, without test events."""
    statement = text(f"""
        SELECT {_EVENT} FROM webhook_deliveries WHERE shop_id = :shop AND ended_at IS NULL AND type <> :test
        ORDER BY occurred_at
    """)
    values = {"shop": shop_id, "test": TEST_EVENT}
    with connection.execute(statement, values, execution_options={"yield_per": _PAGE}) as rows:
        for page in rows.partitions(_PAGE):
            yield [StoredEvent(**row._asdict()) for row in page]


def delete_deliveries(connection: Connection, shop_id: ShopId) -> None:
    connection.execute(text("DELETE FROM webhook_deliveries WHERE shop_id = :shop"), {"shop": shop_id})
