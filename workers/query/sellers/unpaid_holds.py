"""The part of a seller's held money that buyers have not paid, which pages show apart."""

from typing import Final

from sqlalchemy import ColumnElement, Connection, and_, func, literal_column, select, text

from accounting.facts import is_open_hold_sql, is_unfunded_sql
from infra.postgres.tables import holds
from ledger.ids import SellerId, ShopId
from workers.escrow.holds.release_conditions_store import funding_sql


def of_order(condition: str) -> ColumnElement[bool]:
    """Evaluate an SQL condition on `p`, the payment of a row of `holds`."""
    return literal_column(f"(SELECT {condition} FROM payments AS p WHERE p.payment_id = holds.payment_id)")


# A card is charged before its order is reported, and an announced order is released without its transfer.
IS_UNPAID: Final = of_order(f"""{is_unfunded_sql("p")} AND (
    p.charged_back_at IS NOT NULL OR p.provider IS NULL AND (
        SELECT {funding_sql("holds", "s")} <> 'announced' FROM shops AS s WHERE s.shop_id = p.shop_id))""")


def is_open_hold_of(shop_id: ShopId, seller_id: SellerId, currency: str) -> ColumnElement[bool]:
    h = holds.c
    return and_(
        h.shop_id == shop_id,
        h.seller_id == seller_id,
        h.currency == currency,
        # The predicate of `holds_of_seller_idx`.
        text(is_open_hold_sql("holds")),
    )


def sum_unpaid(connection: Connection, shop_id: ShopId, seller_id: SellerId, currency: str) -> int:
    """Return how much of the seller's held money the buyers have not paid; minor units."""
    unrefunded = func.coalesce(func.sum(holds.c.amount_minor - holds.c.refunded_minor), 0)
    query = select(unrefunded).where(is_open_hold_of(shop_id, seller_id, currency), IS_UNPAID)
    return int(connection.execute(query).scalar_one())
