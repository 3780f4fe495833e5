"""SQL for the money that must still be paid out, or in, before a closed shop is empty."""

from typing import TypedDict

from sqlalchemy import Connection, text

from accounting.facts import is_funded_sql, left_of_hold_sql, left_of_refund_sql
from accounting.journal.platform_balance import find_platform_balance
from ledger.accounts import AccountKind
from ledger.ids import SellerId, ShopId

_PLATFORM_ACCOUNTS = (AccountKind.FEES, AccountKind.RECOVERED)

# Remaining balances. Counts money that is at the bank, not orders that the shop has only announced.
_REMAINING = f"""
    SELECT h.seller_id, 'held' AS what, h.currency, sum({left_of_hold_sql("h")}) AS amount
    FROM holds AS h
    -- By key: a join reads all payments that there ever were.
    JOIN LATERAL (SELECT funded_at FROM payments WHERE payment_id = h.payment_id LIMIT 1) AS p
        ON {is_funded_sql("p")}
    WHERE h.shop_id = :shop AND (h.state = 'held' OR h.state = 'frozen') GROUP BY h.seller_id, h.currency
    UNION ALL
    SELECT part.seller_id, 'refundable', r.currency, sum({left_of_refund_sql("part")})
    FROM refunds AS r JOIN refund_parts AS part ON part.refund_key = r.refund_key
    JOIN payments AS p ON p.payment_id = r.payment_id AND {is_funded_sql("p")}
    WHERE r.shop_id = :shop AND r.state NOT IN ('rejected', 'settled') GROUP BY part.seller_id, r.currency
    UNION ALL
    SELECT CASE WHEN account IN ('available', 'in_payout') THEN seller_id ELSE '' END, account, currency,
           sum(net_minor)
    FROM balance_lines
    WHERE shop_id = :shop
      AND account IN ('available', 'in_payout', 'fees', 'recovered', 'shop_in_payout', 'clearing')
    GROUP BY 1, 2, 3 HAVING sum(net_minor) > 0
    UNION ALL
    -- What card buyers have paid beyond their orders.
    SELECT '', 'surplus', currency, sum(net_minor) FROM balance_lines
    WHERE shop_id = :shop AND account = 'received'
      AND kind IN ('card_surplus_received', 'card_surplus_returned')
    GROUP BY currency HAVING sum(net_minor) > 0
"""


class RemainingBalance(TypedDict):
    """Money that is still here, as the JSON output has it; minor units."""

    # None if it is not kept for a single seller.
    seller: SellerId | None
    # An account, or `surplus`.
    what: str
    currency: str
    amount: int


def find_remaining(connection: Connection, shop_id: ShopId) -> list[RemainingBalance]:
    """
    Return the money of a shop, its sellers and its buyers that is still here; minor units.

    The shop's balances leave out what has gone back to buyers, or was never paid. After a chargeback of
    100.00, the buyer has the 100.00 that `recovered` shows.
    """
    rows = [
        RemainingBalance(
            seller=row.seller_id or None, what=row.what, currency=row.currency, amount=int(row.amount)
        )
        for row in connection.execute(text(f"{_REMAINING} ORDER BY 2, 1, 3"), {"shop": shop_id})
    ]
    for currency in {row["currency"] for row in rows if row["what"] in _PLATFORM_ACCOUNTS}:
        balance = find_platform_balance(connection, shop_id, currency)
        for row in rows:
            if row["currency"] == currency and row["what"] in _PLATFORM_ACCOUNTS:
                row["amount"] = balance.own_minor(row["what"])
    return [row for row in rows if row["amount"]]


def find_shop_debts(connection: Connection, shop_id: ShopId) -> dict[str, int]:
    """Return what a shop must pay in so that other clients' money covers none of its losses; minor units."""
    currencies = connection.execute(
        text("SELECT DISTINCT currency FROM balance_lines WHERE shop_id = :shop ORDER BY 1"),
        {"shop": shop_id},
    ).scalars()
    backed = {
        currency: find_platform_balance(connection, shop_id, currency).left_minor
        for currency in currencies.all()
    }
    return {currency: -backed_minor for currency, backed_minor in backed.items() if backed_minor < 0}
