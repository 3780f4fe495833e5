"""The API's SQL: shops' public keys and references, and the feed. It only reads."""

from collections import defaultdict
from collections.abc import Collection, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Final
from uuid import UUID

from sqlalchemy import Connection, text

from infra.crypto.signatures import Scheme, VerifyingKey
from infra.messaging.outbox import StoredEvent
from infra.postgres.arrays import text_array
from infra.postgres.tables import FEED_POSITION, IS_ANSWER
from ledger.ids import ShopId


@dataclass(frozen=True, slots=True)
class ShopKey:
    """An Ed25519 key that was valid when it was read."""

    key: VerifyingKey
    is_bearer: bool
    not_after: datetime | None


def find_shop_keys(
    connection: Connection, shop_ids: Collection[str]
) -> tuple[datetime, dict[str, list[ShopKey]]]:
    """Return the database's time, and the Ed25519 keys that are valid at that time, by shop."""
    rows = connection.execute(
        text("""
            WITH clock AS MATERIALIZED (SELECT clock_timestamp() AS now)
            SELECT now, sender_id, key_id, public_key, scopes, is_bearer, not_after
            FROM clock LEFT JOIN sender_keys
                ON sender_kind = 'shop' AND sender_id = ANY(CAST(:shops AS text[])) AND scheme = 'v1a'
               AND revoked_at IS NULL AND not_before <= now AND (not_after IS NULL OR now < not_after)
            ORDER BY created_at DESC
        """),
        {"shops": text_array(list(shop_ids))},
    ).all()
    keys: dict[str, list[ShopKey]] = defaultdict(list)
    for row in rows:
        if row.key_id is not None:
            key = VerifyingKey(str(row.key_id), Scheme.ED25519, frozenset(row.scopes), bytes(row.public_key))
            keys[row.sender_id].append(ShopKey(key, row.is_bearer, row.not_after))
    return rows[0].now.astimezone(UTC), keys


def find_reference_sources(
    connection: Connection, orders: Sequence[tuple[ShopId, str]]
) -> list[tuple[str | None, list[str]]]:
    """Return each order's reference if the order is known, and its shop's current prefixes, oldest first."""
    rows = connection.execute(
        text("""
            SELECT (SELECT bank_reference FROM payments AS p
                    WHERE p.shop_id = asked.shop_id AND p.order_id = asked.order_id) AS known,
                   ARRAY(SELECT prefix FROM reference_prefixes AS r
                         WHERE r.shop_id = asked.shop_id AND ended_at IS NULL
                         ORDER BY since, prefix) AS prefixes
            FROM unnest(CAST(:shops AS text[]), CAST(:orders AS text[]))
                WITH ORDINALITY AS asked(shop_id, order_id, place)
            ORDER BY place
        """),
        {"shops": [shop for shop, _ in orders], "orders": [order for _, order in orders]},
    )
    return [(row.known, row.prefixes) for row in rows]


@dataclass(frozen=True, slots=True)
class Place:
    """An event's place in its shop's feed: the transaction that wrote it, then its id."""

    xact: int
    event_id: UUID
    occurred_at: datetime


START: Final = Place(0, UUID(int=0), datetime(2000, 1, 1, tzinfo=UTC))
# Every transaction with a lower id has ended, so no event can still appear below it.
_HORIZON: Final = "pg_snapshot_xmin(pg_current_snapshot())"


def is_in_place(connection: Connection, shop_id: ShopId, place: Place) -> bool:
    """Return whether the shop's event is still stored as it was when it was served."""
    return bool(
        connection.execute(
            text(f"""
                SELECT EXISTS (
                    SELECT FROM events
                    WHERE event_id = :id AND shop_id = :shop AND occurred_at = :at
                      AND {FEED_POSITION} = CAST(:xact AS xid8) AND {FEED_POSITION} < {_HORIZON})
            """),
            {"id": place.event_id, "shop": shop_id, "at": place.occurred_at, "xact": str(place.xact)},
        ).scalar_one()
    )


def find_place_before(connection: Connection, shop_id: ShopId, moment: datetime) -> Place:
    """Return the place just before the transaction that wrote the shop's last event before `moment`."""
    xact = connection.execute(
        text(f"""
            SELECT CAST({FEED_POSITION} AS text) FROM events
            WHERE shop_id = :shop AND occurred_at < :moment AND {FEED_POSITION} < {_HORIZON}
            ORDER BY occurred_at DESC LIMIT 1
        """),
        {"shop": shop_id, "moment": moment},
    ).scalar_one_or_none()
    return START if xact is None else Place(int(xact), START.event_id, moment)


def read_feed(
    connection: Connection, shop_id: ShopId, after: Place, *, limit: int
) -> list[tuple[Place, StoredEvent]]:
    """Return the shop's next events, except those that an unfinished transaction could still precede."""
    return [
        (
            Place(int(row.place), row.event_id, row.occurred_at),
            StoredEvent(
                event_id=row.event_id,
                shop_id=shop_id,
                type=row.type,
                occurred_at=row.occurred_at,
                data=row.data,
            ),
        )
        for row in connection.execute(
            text(f"""
                SELECT CAST({FEED_POSITION} AS text) AS place, event_id, type, occurred_at,
                       CAST(data AS text) AS data
                FROM events
                WHERE shop_id = :shop AND ({FEED_POSITION}, event_id) > (CAST(:xact AS xid8), :id)
                  AND {FEED_POSITION} < {_HORIZON} AND NOT {IS_ANSWER}
                ORDER BY {FEED_POSITION}, event_id LIMIT :limit
            """),
            {"shop": shop_id, "xact": str(after.xact), "id": after.event_id, "limit": limit},
        )
    ]


def plan_by_index(connection: Connection) -> None:
    """
    Use indexes in this transaction, also for the order of rows.

    A plan that was made with stale statistics would scan a table, or sort all of a shop's events for a page.
    """
    connection.execute(
        text("SELECT set_config('enable_seqscan', 'off', true), set_config('enable_sort', 'off', true)")
    )
