"""SQL that reads holds for postponements. `holds/store.py` writes them."""

from collections.abc import Collection, Sequence
from datetime import datetime
from uuid import UUID

from sqlalchemy import Connection, text

from infra.postgres.arrays import uuid_array
from infra.postgres.lookups import FENCE, lookup_sql
from ledger.ids import ShopId
from schemas.outgoing import PostponedHold
from workers.escrow.postponements.decisions import Shipment

_ORDERS = lookup_sql(
    "payments", "payment_id", {"shop_id": "CAST(:shops AS text[])", "order_id": "CAST(:ids AS text[])"}
)


def _is_awaited_sql(h: str) -> str:
    # A hold that a chargeback has emptied comes back with a new credit.
    return f"""({h}.delivered_at IS NULL
        AND ({h}.state IN ('held', 'frozen') OR {h}.state = 'refunded' AND {h}.taken_back_minor > 0))"""


def _default_deadline_sql(h: str) -> str:
    return f"({h}.held_at + make_interval(secs => {h}.delivery_days * {h}.day_seconds))"


def find_shipments(connection: Connection, payment_id: UUID) -> list[Shipment]:
    """Read the locked holds of one order."""
    rows = connection.execute(
        text(f"""
            SELECT hold_id, seller_id, held_at, day_seconds, h.delivery_days, postponed_until,
                   {_is_awaited_sql("h")} AS is_awaited, postpone_days
            FROM holds AS h JOIN shops USING (shop_id) WHERE payment_id = :id ORDER BY seller_id
        """),
        {"id": payment_id},
    )
    return [Shipment(*row) for row in rows]


def find_late_orders(
    connection: Connection, keys: Collection[tuple[str, str]], *, now: datetime
) -> set[tuple[str, str]]:
    """Return the (shop, order) keys with a period that has begun by default, and could still be postponed."""
    rows = connection.execute(
        text(f"""
            SELECT h.shop_id, h.order_id FROM ({_ORDERS}) AS p
            CROSS JOIN LATERAL (SELECT * FROM holds WHERE payment_id = p.payment_id {FENCE}) AS h
            JOIN shops AS s ON s.shop_id = h.shop_id AND s.postpone_days > 0
            WHERE {_is_awaited_sql("h")} AND h.postponed_until IS NULL
              AND {_default_deadline_sql("h")} < :now
        """),
        {"shops": [shop for shop, _ in keys], "ids": [order for _, order in keys], "now": now},
    )
    return {(row.shop_id, row.order_id) for row in rows}


def lock_postponed(
    connection: Connection,
    shop_id: ShopId,
    *,
    order_id: str | None,
    period: tuple[datetime, datetime] | None,
    limit: int,
) -> dict[str, list[UUID]]:
    """
    Lock the holds of up to `limit` orders whose postponement still runs, and return them by order.

    With `order_id`, only that order; with `period`, only holds that were last postponed within it.
    """
    is_running = f"""{_is_awaited_sql("h")}
        AND h.postponed_until > greatest(clock_timestamp(), {_default_deadline_sql("h")})"""
    since, until = period or (None, None)
    rows = connection.execute(
        text(f"""
            WITH running AS MATERIALIZED (
                SELECT hold_id, order_id FROM holds AS h
                WHERE shop_id = :shop AND state IN ('held', 'frozen', 'refunded') AND {is_running}
                  AND order_id = coalesce(:order, order_id)
                  AND (SELECT occurred_at BETWEEN :since AND :until FROM events
                       WHERE event_id = h.postponed_by[1]) IS NOT FALSE
            )
            SELECT order_id, hold_id FROM holds AS h
            WHERE hold_id = ANY(ARRAY(
                SELECT hold_id FROM running
                WHERE order_id IN (SELECT DISTINCT order_id FROM running ORDER BY order_id LIMIT :limit)))
              AND {is_running}
            ORDER BY hold_id FOR UPDATE
        """),
        {"shop": shop_id, "order": order_id, "since": since, "until": until, "limit": limit},
    )
    found: dict[str, list[UUID]] = {}
    for row in rows:
        found.setdefault(row.order_id, []).append(row.hold_id)
    return found


def describe_holds(connection: Connection, hold_ids: Sequence[UUID]) -> dict[UUID, PostponedHold]:
    rows = connection.execute(
        text("""
            SELECT hold_id, seller_id, release_at FROM unnest(CAST(:ids AS uuid[])) AS given(id)
            CROSS JOIN LATERAL (SELECT * FROM holds WHERE hold_id = given.id LIMIT 1) AS h
        """),
        {"ids": uuid_array(hold_ids)},
    )
    return {
        row.hold_id: PostponedHold(
            hold_id=str(row.hold_id), seller_id=row.seller_id, release_at=row.release_at
        )
        for row in rows
    }
