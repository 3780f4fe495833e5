"""Disputes, as operators list them."""

from dataclasses import dataclass
from datetime import datetime, timedelta

from sqlalchemy import BigInteger, Connection, and_, func, literal_column, select

from accounting.facts import left_of_hold_sql
from infra.postgres.tables import dispute_holds, disputes, holds, payments
from ledger.ids import OrderId, SellerId, ShopId
from ledger.states import DisputeState
from workers.query.filters import equal_to


@dataclass(frozen=True, slots=True)
class ListedDispute:
    """A dispute; `frozen` is what it still freezes, in minor units by seller."""

    shop: ShopId
    dispute: str
    order: OrderId
    state: str
    reason: str | None
    complaint: str
    opened_at: datetime
    resolved_at: datetime | None
    overdue: bool
    frozen: dict[SellerId, int]
    # None if the order is unknown.
    currency: str | None


def find_disputes(
    connection: Connection,
    *,
    shop_id: ShopId | None,
    order_id: OrderId | None,
    state: str | None,
    overdue_only: bool,
    overdue_seconds: int,
    limit: int,
    offset: int,
) -> list[ListedDispute]:
    """Return disputes: open ones oldest first, others latest first. A filter that is None is left out."""
    d = disputes.c
    is_open = d.state == DisputeState.OPEN.value
    is_overdue = and_(is_open, d.opened_at < func.statement_timestamp() - timedelta(seconds=overdue_seconds))
    remaining = literal_column(left_of_hold_sql("holds"), BigInteger)
    frozen = (
        select(func.jsonb_object_agg(holds.c.seller_id, remaining))
        .join_from(dispute_holds, holds, holds.c.hold_id == dispute_holds.c.hold_id)
        .where(dispute_holds.c.dispute_key == d.dispute_key, is_open, remaining > 0)
    )
    currency = select(payments.c.currency).where(
        payments.c.shop_id == d.shop_id, payments.c.order_id == d.order_id
    )
    query = (
        select(
            d.shop_id.label("shop"),
            d.dispute_id.label("dispute"),
            d.order_id.label("order"),
            *(d.state, d.reason, d.complaint, d.opened_at, d.resolved_at),
            is_overdue.label("overdue"),
            frozen.scalar_subquery().label("frozen"),
            currency.scalar_subquery().label("currency"),
        )
        .where(*equal_to((d.shop_id, shop_id), (d.order_id, order_id), (d.state, state)))
        .order_by(d.opened_at if state == DisputeState.OPEN else d.opened_at.desc(), d.dispute_key)
        .limit(limit)
        .offset(offset)
    )
    if overdue_only:
        query = query.where(is_overdue)
    rows = connection.execute(query).mappings()
    return [ListedDispute(**dict(row, frozen=row["frozen"] or {})) for row in rows]
