"""SQL for the figures beside the forms of refunds and disputes."""

from typing import NamedTuple

from sqlalchemy import BigInteger, Connection, literal_column, select, text

from accounting.facts import is_open_hold_sql, left_of_hold_sql, left_of_refund_sql
from infra.postgres.tables import dispute_holds, disputes, holds, refunds
from ledger.ids import ShopId
from ledger.states import HoldState
from workers.escrow.clawbacks.store import find_released_share


class RefundableShare(NamedTuple):
    seller_id: str
    currency: str
    amount_minor: int
    is_released: bool


def find_refundable_shares(connection: Connection, shop_id: ShopId, order_id: str) -> list[RefundableShare]:
    """Return the order's holds that are still held, or released and within their refund period."""
    query = text(f"""
        SELECT h.hold_id, h.seller_id, h.currency, {left_of_hold_sql("h")} AS left_minor, h.state
        FROM payments AS p JOIN holds AS h USING (payment_id)
        WHERE (p.shop_id, p.order_id) = (:shop, :order) AND ({is_open_hold_sql("h")}
            OR h.released_at + make_interval(secs => h.refund_days * h.day_seconds) > statement_timestamp())
        ORDER BY h.seller_id
    """)
    shares = []
    for hold in connection.execute(query, {"shop": shop_id, "order": order_id}).all():
        is_released = hold.state == HoldState.RELEASED
        left_minor = (
            find_released_share(connection, hold.hold_id).left_minor if is_released else hold.left_minor
        )
        if left_minor:
            shares.append(RefundableShare(hold.seller_id, hold.currency, left_minor, is_released))
    return shares


class DisputedHold(NamedTuple):
    order_id: str
    complaint: str
    case_id: str | None
    seller_id: str
    currency: str
    held_minor: int


def find_disputed_holds(connection: Connection, shop_id: ShopId, dispute_id: str) -> list[DisputedHold]:
    """Return the holds that a dispute froze, with what each can still refund as `held_minor`."""
    held_minor = literal_column(left_of_hold_sql("holds"), BigInteger).label("held_minor")
    query = (
        select(*disputes.c["order_id", "complaint", "case_id"], *holds.c["seller_id", "currency"], held_minor)
        .join_from(disputes, dispute_holds, disputes.c.dispute_key == dispute_holds.c.dispute_key)
        .join(holds, holds.c.hold_id == dispute_holds.c.hold_id)
        .where(disputes.c.shop_id == shop_id, disputes.c.dispute_id == dispute_id)
    )
    return [DisputedHold(**row._asdict()) for row in connection.execute(query.order_by(holds.c.seller_id))]


class OpenRefund(NamedTuple):
    order_id: str
    currency: str | None
    open_minor: int


def find_refund(connection: Connection, shop_id: ShopId, origin: str, refund_id: str) -> OpenRefund | None:
    """Return a refund's order, currency and `open_minor`: the amount less what was charged back."""
    of = refunds.c
    query = select(
        of.order_id,
        of.currency,
        literal_column(left_of_refund_sql("refunds"), BigInteger).label("open_minor"),
    )
    row = connection.execute(query.filter_by(shop_id=shop_id, origin=origin, refund_id=refund_id)).first()
    return None if row is None else OpenRefund(**row._asdict())
