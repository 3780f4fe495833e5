"""SQL for what stands in the way of a seller's erasure."""

from sqlalchemy import Connection, text

from accounting.reconciliation.open_transfers import is_open_transfer_sql
from ledger.ids import SellerId, ShopId


def count_unfinished_payouts(connection: Connection, shop_id: ShopId, seller_id: SellerId) -> int:
    """Count a seller's withdrawals that await their password check, a review or the bank's final status."""
    count: int = connection.execute(
        text(f"""
            SELECT (SELECT count(*) FROM password_attempts
                    WHERE (shop_id, seller_id) = (:shop, :seller) AND state IN ('waiting', 'counted')
                      AND purpose = 'withdrawal')
                 + (SELECT count(*) FROM withdrawals AS w LEFT JOIN transfers AS t USING (payout_id)
                    WHERE (shop_id, seller_id) = (:shop, :seller) AND reserved_at IS NOT NULL
                      AND (w.state = 'pending' OR {is_open_transfer_sql("t")}))
        """),
        {"shop": shop_id, "seller": seller_id},
    ).scalar_one()
    return count


def is_recovering(connection: Connection) -> bool:
    """Return whether a data loss is unresolved, or a replay is running."""
    return bool(
        connection.execute(
            text("""
                SELECT EXISTS (SELECT FROM forgotten WHERE state <> 'ended')
                    OR EXISTS (SELECT FROM replays WHERE state <> 'finished')
            """)
        ).scalar_one()
    )
