"""Reports deliveries, each of which starts the protection period of one seller's part."""

from typing import Literal

from pydantic import BaseModel
from sqlalchemy import Connection

from examples.webshop.database import deliveries, insert_new
from examples.webshop.outbox import send_once


class Confirmation(BaseModel):
    # Never the seller, who is paid for it.
    confirmed_by: Literal["carrier", "buyer"]


def confirm(db: Connection, order_id: str, seller_id: str, confirmation: Confirmation) -> str:
    """Record a delivery. Return Holdfast's answer so far: "pending", "accepted", or a rejection's reason."""
    insert_new(db, deliveries, order_id=order_id, seller_id=seller_id, **confirmation.model_dump())
    data = {"order_id": order_id, "seller_ids": [seller_id]}
    return send_once(db, order_id, "order.delivered", f"{order_id}:{seller_id}", data) or "pending"
