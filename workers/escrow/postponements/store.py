"""SQL that reads holds for postponements. `holds/store.py` writes them."""

from collections.abc import Collection, Iterable, Sequence
from datetime import datetime
from typing import NamedTuple
from uuid import UUID

from sqlalchemy import Connection, text

from infra.postgres.arrays import uuid_array
from infra.postgres.lookups import FENCE, lookup_sql
from ledger.ids import ShopId, each_once
from schemas.outgoing import PostponedHold
from workers.business_keys import OrderKey
from workers.escrow.postponements.decisions import Shipment

_ORDERS = lookup_sql(
    "payments", "payment_id", {"shop_id": "CAST(:shops AS text[])", "order_id": "CAST(:ids AS text[])"}
)


class PostponedOrder(NamedTuple):
    """`among` is the number of all such orders, before the limit."""

    order_id: str
    hold_ids: list[UUID]
    deliver_by: datetime
    among: int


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
    return [Shipment(**row._asdict()) for row in rows]


def may_have_lost_terms(connection: Connection, shop_id: str) -> bool:
    """Return whether the latest restore has lost a change of the shop's terms, or unknown actions."""
    query = text("""
        SELECT EXISTS (
            SELECT FROM forgotten
            WHERE forgotten_until >= (SELECT since FROM replays ORDER BY replay_id DESC LIMIT 1)
              AND (actions IS NULL OR actions @> jsonb_build_array(
                  jsonb_build_object('action', 'shop_terms_changed', 'subject', CAST(:shop AS text)))))
    """)
    return bool(connection.scalar(query, {"shop": shop_id}))


def find_late_orders(connection: Connection, keys: Collection[OrderKey], *, now: datetime) -> set[OrderKey]:
    """Return the orders from before 0.13 whose period has begun by default, and could still be postponed."""
    rows = connection.execute(
        text(f"""
            SELECT h.shop_id, h.order_id FROM ({_ORDERS}) AS p
            CROSS JOIN LATERAL (SELECT * FROM holds WHERE payment_id = p.payment_id {FENCE}) AS h
            JOIN shops AS s ON s.shop_id = h.shop_id AND s.postpone_days > 0
            WHERE {_is_awaited_sql("h")} AND h.postponed_until IS NULL AND h.requires_delivery IS NULL
              AND {_default_deadline_sql("h")} < :now
        """),
        {"shops": [shop for shop, _ in keys], "ids": [order for _, order in keys], "now": now},
    )
    return {(row.shop_id, row.order_id) for row in rows}


def _is_running_sql(h: str) -> str:
    return f"""{_is_awaited_sql(h)}
        AND {h}.postponed_until > greatest(statement_timestamp(), {_default_deadline_sql(h)})"""


def find_postponed(
    connection: Connection,
    shop_id: ShopId,
    *,
    order_id: str | None,
    since: datetime | None,
    until: datetime | None = None,
    limit: int,
) -> list[PostponedOrder]:
    """
    Return the first orders whose postponement still runs, by id; it reads the shop's unreleased holds.

    With `order_id`, only that order; with `since` or `until`, only the holds last postponed in that time.
    """
    rows = connection.execute(
        text(f"""
            SELECT order_id, array_agg(hold_id), max(postponed_until), count(*) OVER () FROM holds AS h
            WHERE shop_id = :shop AND state IN ('held', 'frozen', 'refunded') AND {_is_running_sql("h")}
              AND order_id = coalesce(:order, order_id)
              AND (SELECT occurred_at >= :since AND occurred_at <= :until FROM events
                   WHERE event_id = h.postponed_by[1]) IS NOT FALSE
            GROUP BY order_id ORDER BY order_id LIMIT :limit
        """),
        {"shop": shop_id, "order": order_id, "since": since, "until": until, "limit": limit},
    )
    return [
        PostponedOrder(order_id=postponed_id, hold_ids=hold_ids, deliver_by=deliver_by, among=among)
        for postponed_id, hold_ids, deliver_by, among in rows
    ]


def lock_running(connection: Connection, hold_ids: Iterable[UUID]) -> dict[str, list[UUID]]:
    """Lock those of the holds whose postponement still runs, in id order, and return them by order."""
    rows = connection.execute(
        text(f"""
            SELECT order_id, hold_id FROM unnest(CAST(:ids AS uuid[])) AS given(id)
            CROSS JOIN LATERAL (
                SELECT * FROM holds WHERE hold_id = given.id AND {_is_running_sql("holds")} LIMIT 1 FOR UPDATE
            ) AS locked
        """),
        {"ids": uuid_array(each_once(hold_ids))},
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
