"""What `holdfast doctor` reads about the payment references that shops give to buyers in a currency."""

from typing import Final, NamedTuple

from sqlalchemy import Connection, text

from ledger.ids import ShopId

# Bounds the work in a large installation.
_RECENT_ORDERS: Final = 20_000


class ShopReferences(NamedTuple):
    shop_id: ShopId
    # That of its latest transfer order in the currency, if it has a recent one.
    latest: str | None
    # The current ones, oldest first.
    prefixes: list[str]


def find_shops_taking(connection: Connection, currency: str) -> list[ShopReferences]:
    """
    Return the open shops that take transfers in a currency, or are about to.

    Such a shop has a recent order or its own account in that currency. One that has had no order yet counts
    if there is a client account in it.
    """
    query = text("""
        WITH latest AS (
            SELECT DISTINCT ON (shop_id) shop_id, bank_reference
            FROM (SELECT shop_id, bank_reference, currency, provider, state, received_at
                  FROM payments ORDER BY received_at DESC LIMIT :recent) AS recent
            WHERE currency = :currency AND provider IS NULL AND state = 'received'
            ORDER BY shop_id, received_at DESC
        )
        SELECT shop_id, bank_reference,
               ARRAY(SELECT prefix FROM reference_prefixes
                     WHERE shop_id = s.shop_id AND ended_at IS NULL ORDER BY since, prefix)
        FROM shops AS s LEFT JOIN latest USING (shop_id)
        WHERE closing_since IS NULL AND (
            bank_reference IS NOT NULL
            OR EXISTS (SELECT FROM collection_accounts
                       WHERE shop_id = s.shop_id AND receives_currency = :currency AND ended_at IS NULL)
            OR EXISTS (SELECT FROM bank_accounts
                       WHERE currency = :currency AND purpose = 'clients' AND ended_at IS NULL)
               -- Sorted, so that the planner probes the index instead of reading all orders.
               AND (SELECT order_id FROM payments WHERE shop_id = s.shop_id ORDER BY 1 LIMIT 1) IS NULL)
        ORDER BY shop_id
    """)
    rows = connection.execute(query, {"currency": currency, "recent": _RECENT_ORDERS})
    return [
        ShopReferences(shop_id=shop_id, latest=bank_reference, prefixes=prefixes)
        for shop_id, bank_reference, prefixes in rows
    ]
