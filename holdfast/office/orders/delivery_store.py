"""SQL that reads the holds whose delivery operators can record. `holds/store.py` writes them."""

from collections.abc import Collection
from typing import Final, NamedTuple
from uuid import UUID

from sqlalchemy import Connection, text

from accounting.facts import is_open_hold_sql, left_of_hold_sql
from infra.postgres.lookups import FENCE, lookup_sql
from ledger.ids import OrderId, SellerId, ShopId

_ORDERS: Final = lookup_sql(
    "payments", "payment_id", {"shop_id": "CAST(:shops AS text[])", "order_id": "CAST(:ids AS text[])"}
)


class UndeliveredShare(NamedTuple):
    """`amount_minor` is what is left of the hold."""

    hold_id: UUID
    order_id: OrderId
    seller_id: SellerId
    state: str
    amount_minor: int
    currency: str


def find_undelivered_shares(
    connection: Connection, shop_id: ShopId, order_ids: Collection[OrderId]
) -> list[UndeliveredShare]:
    """Return these orders' open holds whose period waits for a delivery, by order and seller."""
    unique_ids = sorted(set(order_ids))
    rows = connection.execute(
        text(f"""
            SELECT h.hold_id, h.order_id, h.seller_id, h.state, {left_of_hold_sql("h")} AS amount_minor,
                   h.currency
            FROM ({_ORDERS}) AS p
            CROSS JOIN LATERAL (SELECT * FROM holds WHERE payment_id = p.payment_id {FENCE}) AS h
            WHERE {is_open_hold_sql("h")} AND h.delivery_days IS NOT NULL AND h.delivered_at IS NULL
            ORDER BY h.order_id, h.seller_id
        """),
        {"shops": [shop_id] * len(unique_ids), "ids": unique_ids},
    )
    return [UndeliveredShare(**row._asdict()) for row in rows]
