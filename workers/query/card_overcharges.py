"""The card orders that release 0.3.1 booked differently from their totals, mostly at their sellers' cost."""

from typing import Any

from sqlalchemy import Connection

from ledger.card_totals import decide_position
from ledger.ids import ShopId
from workers.payment.settlements.store import find_orders, find_paired_reversals


def find_overcharges(connection: Connection, shop_id: ShopId | None) -> list[dict[str, Any]]:
    """Return the orders that operators should correct, the largest overcharge first; minor units."""
    unexplained = find_paired_reversals(connection, shop_id)
    rows: list[dict[str, Any]] = []
    for order in find_orders(connection, unexplained).values():
        totals = order.totals
        differs = order.taken_from_refunds_minor or order.position != decide_position(totals)
        twice_minor = min(unexplained[order.payment_id], order.chargeback_minor)
        if totals.is_paid and (differs or twice_minor):
            rows.append(
                {
                    "shop": order.shop_id,
                    "order": order.order_id,
                    "currency": order.currency,
                    "amount": totals.amount_minor,
                    "declared": totals.declared_minor,
                    "deducted": totals.deducted_minor,
                    "twice": order.overcharged_minor if differs else twice_minor,
                    "remedy": "correct" if differs else "resolve",
                }
            )
    return sorted(rows, key=lambda row: (-row["twice"], row["shop"], row["order"]))
