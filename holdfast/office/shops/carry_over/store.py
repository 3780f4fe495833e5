"""SQL that reads what a carry-over depends on. Its rows are in `seller_credits`, which `credits` writes."""

from collections.abc import Collection
from datetime import datetime
from typing import Final, NamedTuple
from uuid import UUID

from sqlalchemy import Connection, text

from accounting.reconciliation.other_reference_store import named_orders_sql
from accounting.reconciliation.standing_rule_store import quoted_orders_sql
from infra.postgres.arrays import text_array, uuid_array
from infra.postgres.lookups import FENCE
from ledger.ids import SellerId, ShopId
from workers.business_keys import OrderKey

# `nobody` is no shop's order, so a quoted reference counts only if it looks like one, unlike `2026`.
_NAMED_ORDER: Final = text(f"""
    SELECT o.shop_id, o.order_id
    FROM bank_credits AS c, (SELECT '' AS shop_id, '' AS bank_reference) AS nobody, LATERAL (
        SELECT payment_id FROM ({named_orders_sql("c")}) AS named
        UNION {quoted_orders_sql("c", "nobody")}
    ) AS found
    JOIN payments AS o ON o.payment_id = found.payment_id
    WHERE c.credit_id = :credit ORDER BY 1, 2 LIMIT 1
""")


def find_named_order(connection: Connection, credit_id: UUID) -> OrderKey | None:
    """Return an order that has one of a bank credit's references, or an unpaid one that its text quotes."""
    row = connection.execute(_NAMED_ORDER, {"credit": credit_id}).first()
    return None if row is None else (row.shop_id, row.order_id)


def find_known_sellers(
    connection: Connection, shop_id: ShopId, seller_ids: Collection[SellerId]
) -> set[SellerId]:
    """Return those of these sellers who have ever had an order or enrolled."""
    query = text("""
        SELECT id FROM unnest(CAST(:sellers AS text[])) AS id, LATERAL (
            SELECT FROM sellers WHERE (shop_id, seller_id) = (:shop, id)
            UNION ALL
            -- The order selects `holds_by_seller_idx`; a scan would read all holds for an unknown seller.
            (SELECT FROM holds WHERE (shop_id, seller_id) = (:shop, id) ORDER BY held_at LIMIT 1)
            LIMIT 1
        ) AS found
    """)
    return {*connection.scalars(query, {"shop": shop_id, "sellers": text_array([*seller_ids])})}


def find_sellers_with_leading_zero(connection: Connection, shop_id: ShopId) -> set[SellerId]:
    """Return the known sellers whose id begins with 0. It reads one hold for each."""
    query = text("""
        WITH RECURSIVE with_orders (id) AS (
            SELECT min(seller_id) FROM holds WHERE shop_id = :shop AND seller_id >= '0'
            UNION ALL
            SELECT (SELECT min(seller_id) FROM holds WHERE shop_id = :shop AND seller_id > id)
            FROM with_orders WHERE id < '1'
        )
        SELECT id FROM with_orders WHERE id < '1'
        UNION SELECT seller_id FROM sellers WHERE shop_id = :shop AND seller_id >= '0' AND seller_id < '1'
    """)
    return {*connection.scalars(query, {"shop": shop_id})}


class CarriedBalance(NamedTuple):
    """A balance that was carried over from the bank credit `entry_id`; minor units."""

    seller_id: SellerId
    amount_minor: int
    currency: str
    entry_id: UUID
    credited_at: datetime


def find_carried_balances(connection: Connection, shop_id: ShopId) -> list[CarriedBalance]:
    """Return all balances that were carried over for a shop, the latest first."""
    rows = connection.execute(
        text("""
            SELECT seller_id, amount_minor, currency, entry_id, credited_at FROM seller_credits
            -- `counted_on` lets the index skip the shop's own credits.
            WHERE shop_id = :shop AND counted_on IS NULL AND entry_id IS NOT NULL
            ORDER BY credited_at DESC, seller_id
        """),
        {"shop": shop_id},
    )
    return [CarriedBalance(**row._asdict()) for row in rows]


def find_used_credit_id(connection: Connection, credit_keys: Collection[UUID]) -> str | None:
    """Return the id of a credit that already has one of these keys."""
    used: str | None = connection.scalar(
        text(f"""
            SELECT credit_id FROM unnest(CAST(:keys AS uuid[])) AS id,
            LATERAL (SELECT credit_id FROM seller_credits WHERE credit_key = id {FENCE}) AS found LIMIT 1
        """),
        {"keys": uuid_array(credit_keys)},
    )
    return used
