"""SQL for the holds that a recovery must release before it can rely on a seller's balance."""

from datetime import datetime
from typing import Final

from sqlalchemy import Connection, text

from accounting.journal.postings import SellerCurrency
from workers.escrow.holds.provider_fee_store import may_pay_own_fee_sql
from workers.escrow.holds.release_conditions_store import is_releasable_sql
from workers.escrow.interruptions.store import DELAYS_ALL_HOLDS_SQL

# Follows `FROM holds AS h`. A hold that waits for its shop's exposure limit is not released on request.
RELEASABLE: Final = f"""
    JOIN payments AS p ON p.payment_id = h.payment_id
    JOIN shops AS s ON s.shop_id = h.shop_id
    WHERE h.state = 'held' AND ({is_releasable_sql("h", "p", "s")} OR {may_pay_own_fee_sql("h", "p")})
"""


def has_due_holds(connection: Connection, key: SellerCurrency, *, due_by: datetime | None) -> bool:
    """
    Return whether a seller has a releasable hold whose period had ended by that time, if one is given.

    While a pause delays holds that the lost database may have released, any held one counts. Otherwise a
    withdrawal that the bank has paid from it would be rejected for lack of funds.
    """
    is_sellers = (
        "h.release_at <= :due_by AND (h.shop_id, h.seller_id, h.currency) = (:shop, :seller, :currency)"
    )
    query = text(f"""
        SELECT EXISTS (SELECT FROM holds AS h {RELEASABLE} AND {is_sellers})
            OR {DELAYS_ALL_HOLDS_SQL}
               AND EXISTS (SELECT FROM holds AS h WHERE h.state = 'held' AND {is_sellers})
    """)
    values = {"shop": key.shop_id, "seller": key.seller_id, "currency": key.currency, "due_by": due_by}
    return bool(connection.scalar(query, values))
