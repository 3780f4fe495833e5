"""The card orders that earlier releases booked differently, mostly at their sellers' cost."""

from collections.abc import Iterator
from typing import Final, NotRequired, TypedDict

from sqlalchemy import Connection, text

from accounting.cards.order_store import find_orders
from accounting.cards.orders import CardOrder
from ledger.cards.division import decide_position
from ledger.ids import ShopId
from workers.payment.settlements.store import find_paired_reversals

# Card disputes that direct nothing, and that no assignment replaces, with what the order's other sellers
# bear of its chargeback. Those are the sellers outside the dispute, or outside its resolution if it is lost.
_EARLIER_DISPUTES: Final = """
    SELECT p.payment_id, d.dispute_id, others.borne
    FROM disputes AS d JOIN payments AS p USING (shop_id, order_id)
    LEFT JOIN refunds AS r ON (r.shop_id, r.origin, r.refund_id) = (d.shop_id, 'dispute', d.dispute_id)
    CROSS JOIN LATERAL (
        SELECT sum(h.taken_back_minor + (
                   SELECT coalesce(sum(amount_minor + fee_minor), 0) FROM claims
                   WHERE hold_id = h.hold_id AND cause = 'chargeback' AND returned_at IS NULL)) AS borne
        FROM holds AS h
        WHERE h.payment_id = p.payment_id AND h.hold_id NOT IN (
            SELECT hold_id FROM refund_parts WHERE refund_key = r.refund_key
            UNION ALL
            SELECT hold_id FROM dispute_holds WHERE dispute_key = d.dispute_key AND r.refund_key IS NULL)
    ) AS others
    WHERE p.provider IS NOT NULL AND d.case_id IS NULL AND d.shop_id = coalesce(:shop, d.shop_id)
      AND (d.state = 'open' AND others.borne IS NOT NULL OR d.state = 'resolved' AND others.borne > 0)
      AND NOT EXISTS (SELECT FROM losses AS l
                      WHERE (l.shop_id, l.order_id, l.loss_id) = (d.shop_id, d.order_id, d.dispute_id))
    ORDER BY d.dispute_id
"""


class Overcharge(TypedDict):
    """An order to correct, in minor units, as `holdfast provider overcharges --json` prints it."""

    shop: ShopId
    order: str
    currency: str
    amount: int
    declared: int
    deducted: int
    # What its sellers bore too much.
    twice: int
    remedy: str
    # Only with the remedy `assign`.
    dispute: NotRequired[str]


def find_overcharges(connection: Connection, shop_id: ShopId | None) -> list[Overcharge]:
    """Return the orders that operators should correct, the largest overcharge first; minor units."""
    unexplained = find_paired_reversals(connection, shop_id)
    rows = list(_find_earlier_disputes(connection, shop_id))
    for order in find_orders(connection, unexplained).values():
        totals = order.totals
        differs = order.taken_from_refunds_minor or order.position != decide_position(totals)
        twice_minor = min(unexplained[order.payment_id], order.chargeback_minor)
        if not totals.is_paid:
            continue
        if differs:
            rows.append(_row(order, order.overcharged_minor, "correct"))
        elif twice_minor:
            rows.append(_row(order, twice_minor, "resolve"))
    return sorted(rows, key=lambda row: (-row["twice"], row["shop"], row["order"]))


def _find_earlier_disputes(connection: Connection, shop_id: ShopId | None) -> Iterator[Overcharge]:
    disputes = connection.execute(text(_EARLIER_DISPUTES), {"shop": shop_id}).all()
    orders = find_orders(connection, {dispute.payment_id for dispute in disputes})
    for dispute in disputes:
        overcharge = _row(orders[dispute.payment_id], int(dispute.borne), "assign")
        overcharge["dispute"] = dispute.dispute_id
        yield overcharge


def _row(order: CardOrder, overcharged_minor: int, remedy: str) -> Overcharge:
    return {
        "shop": order.shop_id,
        "order": order.order_id,
        "currency": order.currency,
        "amount": order.totals.amount_minor,
        "declared": order.totals.declared_minor,
        "deducted": order.totals.deducted_minor,
        "twice": overcharged_minor,
        "remedy": remedy,
    }
