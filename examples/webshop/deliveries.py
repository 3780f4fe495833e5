"""Reports deliveries, each of which starts the protection period of one seller's part."""

from typing import Literal

from pydantic import BaseModel
from sqlalchemy import Connection, select

from examples.webshop.database import deliveries, insert_new, lock_order, shipments
from examples.webshop.outbox import find_event, send_once

DELIVERED = "order.delivered"


class Confirmation(BaseModel):
    # Never the seller, who is paid sooner for it.
    confirmed_by: Literal["carrier", "buyer"]


def confirm(db: Connection, order_id: str, seller_id: str, confirmation: Confirmation) -> str:
    """Record a delivery. Return Holdfast's answer so far: "pending", "accepted", or a rejection's reason."""
    insert_new(db, deliveries, order_id=order_id, seller_id=seller_id, **confirmation.model_dump())
    report(db, order_id)
    event = find_event(db, DELIVERED, f"{order_id}:{seller_id}")
    return event.answer if event and event.answer else "pending"


def report(db: Connection, order_id: str) -> None:
    """
    Send an order's confirmed deliveries, if its parcels are listed: a transfer's are once it is funded.

    Otherwise the period could end before the buyer's money arrives, which would then be released at once.
    """
    lock_order(db, order_id)  # a confirmation and `order.funded` may come at the same moment
    listed = select(shipments.c.seller_id).filter_by(order_id=order_id)
    confirmed = select(deliveries.c.seller_id).filter_by(order_id=order_id)
    for seller_id in db.scalars(confirmed.intersect(listed)).all():
        data = {"order_id": order_id, "seller_ids": [seller_id]}
        send_once(db, order_id, DELIVERED, f"{order_id}:{seller_id}", data)
