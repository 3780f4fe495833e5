"""The card losses that name no seller, and that wait for operators to assign or dismiss them."""

from dataclasses import dataclass
from datetime import datetime
from typing import Final

from sqlalchemy import Connection, text

from infra.postgres.lookups import FENCE
from ledger.ids import OrderId, ShopId

# With the order as `p`. One whose whole funding is reversed has no loss to divide until it is funded again.
OPEN_UNNAMED_LOSSES: Final = f"""
    unnamed_losses AS u CROSS JOIN LATERAL (
        SELECT shop_id, order_id, currency, charged_back_at FROM payments
        WHERE payment_id = u.payment_id {FENCE}) AS p
    WHERE u.amount_minor > u.dismissed_minor AND p.charged_back_at IS NULL
"""


@dataclass(frozen=True, slots=True)
class UnnamedLoss:
    """`amount` is what waits to be divided, in minor units. Without a notice, it has no `case`."""

    since: datetime
    shop: ShopId
    order: OrderId
    case: str | None
    amount: int
    currency: str


def find_unnamed_losses(
    connection: Connection, shop_id: ShopId | None, *, limit: int, offset: int
) -> list[UnnamedLoss]:
    """Return the open ones, oldest first."""
    query = text(f"""
        SELECT u.listed_at AS since, p.shop_id AS shop, p.order_id AS "order", u.case_id AS "case",
               u.amount_minor - u.dismissed_minor AS amount, p.currency
        FROM {OPEN_UNNAMED_LOSSES} AND p.shop_id = coalesce(:shop, p.shop_id)
        ORDER BY u.listed_at, u.payment_id LIMIT :limit OFFSET :offset
    """)
    rows = connection.execute(query, {"shop": shop_id, "limit": limit, "offset": offset})
    return [UnnamedLoss(**row) for row in rows.mappings()]
