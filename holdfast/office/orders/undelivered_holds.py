"""Open holds whose period starts at delivery, and which are released even if no delivery is reported."""

from dataclasses import dataclass
from datetime import datetime

from sqlalchemy import Connection, text

from accounting.facts import is_open_hold_sql, left_of_hold_sql


@dataclass(frozen=True, slots=True)
class UndeliveredHold:
    """`amount` is what is left of the hold, in minor units."""

    shop: str
    order: str
    seller: str
    amount: int
    currency: str
    release_at: datetime


def find_undelivered_holds(
    connection: Connection, shop_id: str | None = None, *, limit: int, offset: int = 0
) -> list[UndeliveredHold]:
    """Return the holds that are released first. It reads only open holds."""
    rows = connection.execute(
        text(f"""
            SELECT h.shop_id, h.order_id, h.seller_id,
                   {left_of_hold_sql("h")} AS amount_minor, h.currency, h.release_at
            FROM shops AS s JOIN holds AS h USING (shop_id)
            WHERE s.shop_id = coalesce(:shop, s.shop_id) AND {is_open_hold_sql("h")}
              AND h.delivery_days IS NOT NULL AND h.delivered_at IS NULL AND h.requires_delivery IS NOT TRUE
            ORDER BY h.release_at, h.hold_id LIMIT :limit OFFSET :offset
        """),
        {"shop": shop_id, "limit": limit, "offset": offset},
    ).all()
    return [
        UndeliveredHold(
            shop=row.shop_id,
            order=row.order_id,
            seller=row.seller_id,
            amount=row.amount_minor,
            currency=row.currency,
            release_at=row.release_at,
        )
        for row in rows
    ]
