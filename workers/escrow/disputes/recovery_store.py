"""SQL for refunds after release that were deferred when the database lost data."""

from collections.abc import Collection
from datetime import datetime
from typing import NamedTuple
from uuid import UUID

from sqlalchemy import Connection, text

from accounting.journal.postings import SellerCurrency
from infra.postgres.arrays import uuid_array
from workers.ordering.recovery_store import is_refund_set_aside_sql, restore_point_sql
from workers.ordering.store import EventKey


class DeferredRefund(NamedTuple):
    """`restored_to` is None unless the refund was deferred before a data loss."""

    restored_to: datetime | None = None
    is_set_aside: bool = False


def find_deferred(connection: Connection, key: EventKey) -> DeferredRefund:
    source, event_id = key
    query = text(f"""
        SELECT {restore_point_sql("e.first_seen_at")}, {is_refund_set_aside_sql("e")}
        FROM pending_events AS e WHERE (source, event_id) = (:source, :id)
    """)
    row = connection.execute(query, {"source": source, "id": event_id}).one_or_none()
    if row is None:
        return DeferredRefund()
    restored_to, is_set_aside = row
    return DeferredRefund(restored_to=restored_to, is_set_aside=is_set_aside)


def may_have_paid_withdrawal(connection: Connection, key: SellerCurrency) -> bool:
    """Return whether a seller has an undecided withdrawal, except those that the bank is known to lack."""
    query = text("""
        SELECT EXISTS (
            SELECT FROM withdrawals WHERE (shop_id, seller_id, currency) = (:shop, :seller, :currency)
              AND state = 'checking' AND recovery_state IS DISTINCT FROM 'unpaid')
    """)
    values = {"shop": key.shop_id, "seller": key.seller_id, "currency": key.currency}
    return bool(connection.scalar(query, values))


def is_refunded_since(
    connection: Connection, payment_id: UUID, hold_ids: Collection[UUID], since: datetime
) -> bool:
    query = text("""
        SELECT EXISTS (
            SELECT FROM refunds AS r JOIN refund_parts AS part USING (refund_key)
            WHERE r.payment_id = :payment AND r.requested_at > :since
              AND part.hold_id = ANY(CAST(:holds AS uuid[])))
    """)
    return bool(
        connection.scalar(query, {"payment": payment_id, "holds": uuid_array(hold_ids), "since": since})
    )
