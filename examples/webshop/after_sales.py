"""
Complaints and refunds. The caller has locked the order, and chooses each `name`, so a repeat does nothing.

Each function returns Holdfast's answer so far: "pending", "accepted", or the reason of a rejection.
"""

from typing import Annotated, Any

from pydantic import BaseModel, Field, TypeAdapter
from sqlalchemy import Connection, Row

from examples.webshop.checkout import Cents, Id, list_parts
from examples.webshop.database import outbox
from examples.webshop.outbox import ACCEPTED, Conflict, find_event, is_accepted, is_overtaken, send_once

# What the buyer gets back from each seller.
PARTS = TypeAdapter(dict[Id, Cents])
SOME_PARTS = TypeAdapter(Annotated[dict[Id, Cents], Field(min_length=1)])
NAME = TypeAdapter(Annotated[Id, Field(max_length=20, title="name")])


class Complaint(BaseModel):
    sellers: Annotated[set[Id], Field(min_length=1)]
    # The buyer's own words, or none. The client shortens and cleans them.
    reason: str = ""


def complain(db: Connection, order: Row, name: str, complaint: Complaint) -> str:
    """Open a dispute, which freezes these sellers' money unless it is released."""
    id_ = _id_of(order, name)
    data = {"dispute_id": id_, "order_id": order.order_id, "reason": complaint.reason}
    return _send(db, order, "dispute.opened", id_, data | {"seller_ids": sorted(complaint.sellers)})


def resolve(db: Connection, order: Row, name: str, cents: dict[str, int]) -> str:
    """End a complaint's dispute. Without `cents`, the sellers keep everything."""
    id_ = _id_of(order, name)
    if not is_accepted(db, "dispute.opened", id_):
        raise Conflict("Holdfast has not accepted this complaint")
    data = {"dispute_id": id_, "refunds": list_parts(cents)}
    earlier = find_event(db, "dispute.resolved", id_)
    if earlier and is_overtaken(earlier.type, earlier.answer):
        return "already_resolved"
    if earlier and earlier.answer not in {None, ACCEPTED} and earlier.data != data:
        # A rejected resolution leaves the dispute open, so staff can correct it.
        db.execute(outbox.delete().filter_by(key=earlier.key))
    return _send(db, order, "dispute.resolved", id_, data)


def refund(db: Connection, order: Row, name: str, cents: dict[str, int]) -> str:
    """Take a refund from these sellers. Holdfast pays a transfer back; a card is refunded at its provider."""
    id_ = _id_of(order, name)
    data = {"refund_id": id_, "order_id": order.order_id, "refunds": list_parts(cents)}
    return _send(db, order, "refund.requested", id_, data)


def _id_of(order: Row, name: str) -> str:
    return f"{order.order_id}:{NAME.validate_python(name)}"


def _send(db: Connection, order: Row, type_: str, id_: str, data: dict[str, Any]) -> str:
    answer = send_once(db, order.order_id, type_, id_, data)
    if find_event(db, type_, id_).data != data:
        raise Conflict("an earlier request with this name had other content")
    return answer or "pending"
