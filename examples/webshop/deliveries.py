"""Reports deliveries, each of which starts the protection period of one seller's part."""

from typing import Literal

from pydantic import BaseModel
from sqlalchemy import Connection

from examples.webshop.database import deliveries, insert_new
from examples.webshop.outbox import send_once


class Confirmation(BaseModel):
    # Never the seller, who is paid for it.
    confirmed_by: Literal["carrier", "buyer"]
    # Whether the buyer now has everything from this seller. One report starts the period for all of it.
    is_last_parcel: bool


def confirm(db: Connection, order_id: str, seller_id: str, confirmation: Confirmation) -> str:
    """
    Report a seller's last parcel; return "not_reported" for an earlier one.

    Otherwise return Holdfast's answer so far: "pending", "accepted", or a rejection's reason.
    """
    if not confirmation.is_last_parcel:
        return "not_reported"
    insert_new(db, deliveries, order_id=order_id, seller_id=seller_id, confirmed_by=confirmation.confirmed_by)
    data = {"order_id": order_id, "seller_ids": [seller_id]}
    return send_once(db, order_id, "order.delivered", f"{order_id}:{seller_id}", data) or "pending"
