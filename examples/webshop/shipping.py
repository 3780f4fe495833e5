"""Keeps the warehouse's list. `order.funded` is not enough: it also comes for an order that is refunded."""

from sqlalchemy import Connection, func, select

from examples.webshop.database import entries, find_cases, insert_new, lock_order, orders, shipments
from examples.webshop.shares import left_after
from holdfast_client import Event


def record_funding(db: Connection, event: Event) -> None:
    """Keep the latest of an order's `order.funded` and `order.unfunded`."""
    is_funded = event.type == "order.funded" or event.data["remaining"] > 0
    sequence = event.data.get("sequence", 0)
    order = orders.update().filter_by(order_id=event.data["order_id"]).where(orders.c.sequence <= sequence)
    db.execute(order.values(is_funded=is_funded, sequence=sequence))


def update_shipments(db: Connection, order_id: str) -> None:
    """List each seller's part that the buyer still pays for, and remove the others unless they are sent."""
    order, due = lock_order(db, order_id=order_id), set()
    if order.is_funded and not order.is_cancelled:
        price = func.sum(entries.c.held + entries.c.available + entries.c.commission - entries.c.owed)
        sellers = select(entries.c.seller_id).filter_by(order_id=order_id).group_by(entries.c.seller_id)
        # The books lack a webhook that Holdfast has yet to book, and the cases one that never came.
        due = set(db.scalars(sellers.having(price > 0))) & left_after(order, find_cases(db, order_id)).keys()
    unsent = shipments.delete().filter_by(order_id=order_id, is_sent=False)
    db.execute(unsent.where(shipments.c.seller_id.not_in(due)))
    for seller_id in due:
        insert_new(db, shipments, order_id=order_id, seller_id=seller_id)
