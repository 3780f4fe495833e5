"""Takes an order."""

import logging
from datetime import UTC, datetime
from typing import Annotated

from pydantic import BaseModel, Field
from sqlalchemy import Connection, Row

from examples.webshop.database import insert_new, orders
from examples.webshop.outbox import Conflict, send_once
from holdfast_client import HoldfastError, Publisher

CURRENCY = "EUR"

Id = Annotated[str, Field(pattern=r"^[A-Za-z0-9][A-Za-z0-9_.-]{0,39}$")]
Cents = Annotated[int, Field(strict=True, gt=0, le=10**9)]

log = logging.getLogger(__name__)


class Card(BaseModel):
    """A payment that the provider has confirmed. `provider` is its name in Holdfast."""

    provider: Id
    provider_reference: Annotated[str, Field(pattern=r"^[ -~]{1,128}$")]


class Cart(BaseModel):
    """The browser keeps `order_id`, so that sending a cart again orders nothing more."""

    order_id: Id
    buyer_id: Id
    splits: Annotated[dict[Id, Cents], Field(min_length=1, max_length=20)]
    card: Card | None = None
    # For a trial order. By default the shop's terms decide.
    protection_days: Annotated[int, Field(strict=True, ge=3, le=7)] | None = None


def list_parts(cents: dict[str, int]) -> list[dict[str, object]]:
    return [{"seller_id": seller, "amount": amount} for seller, amount in cents.items()]


def place_order(db: Connection, cart: Cart, bank_reference: str) -> None:
    """Store an order together with its `order.paid`."""
    row = cart.model_dump(exclude={"card", "protection_days"}) | {
        "provider_reference": cart.card and cart.card.provider_reference
    }
    if not insert_new(db, orders, **row):
        known = db.execute(orders.select().filter_by(order_id=cart.order_id)).mappings().first()
        if known is None or any(known[name] != value for name, value in row.items()):
            raise Conflict("another order has this order_id or provider_reference")
        return
    data = {
        "order_id": cart.order_id,
        "buyer_id": cart.buyer_id,
        "amount": sum(cart.splits.values()),
        "currency": CURRENCY,
        "paid_at": datetime.now(UTC).isoformat(),
        "splits": list_parts(cart.splits),
        "bank_reference": bank_reference,
    }
    if cart.card:
        data |= cart.card.model_dump()
    if cart.protection_days:
        data["protection_days"] = cart.protection_days
    send_once(db, cart.order_id, "order.paid", cart.order_id, data)


def ask_where_to_pay(publisher: Publisher, paid: Row) -> object:
    """Return the account and amount for a stored `order.paid`; None if nothing is due or no answer comes."""
    try:
        publisher.request(paid.type, paid.data, event_id=paid.event_id)
        status = publisher.request("order.status_requested", {"order_id": paid.order_id})
    except (HoldfastError, ValueError) as error:
        log.warning("No payment instructions for order %s: %s", paid.order_id, error)
        return None
    return status.data.get("payment_instructions")
