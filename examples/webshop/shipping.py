"""Lists the warehouse's parcels, and asks Holdfast which of them the buyer still pays for."""

import logging

from sqlalchemy import Connection

from examples.webshop.database import card_payments, insert_new, orders, outbox, shipments
from holdfast_client import HoldfastError, Publisher

log = logging.getLogger(__name__)


def list_parcels(db: Connection, order_id: str, *, is_funded: bool) -> None:
    """List each seller's part, once. A card is charged already, so only a transfer must be funded first."""
    order = db.execute(orders.select().filter_by(order_id=order_id)).first()
    if order and (is_funded or order.provider_reference):
        for seller_id in sorted(order.splits):
            insert_new(db, shipments, order_id=order_id, seller_id=seller_id)


def has_unanswered_events(db: Connection, order_id: str) -> bool:
    """Return whether Holdfast's status of an order may still lack a refund, complaint or webhook."""
    return db.execute(outbox.select().filter_by(order_id=order_id, answer=None)).first() is not None


def has_failed_capture(db: Connection, provider_reference: str | None) -> bool:
    failed = card_payments.select().filter_by(provider_reference=provider_reference, has_failed_capture=True)
    return db.execute(failed).first() is not None


def ask_what_ships(publisher: Publisher, order_id: str, *, needs_funding: bool) -> list[str] | None:
    """Return the sellers whose parts may leave now; None if Holdfast does not answer."""
    try:
        status = publisher.request("order.status_requested", {"order_id": order_id})
    except (HoldfastError, ValueError) as error:
        log.warning("No status of order %s: %s", order_id, error)
        return None
    if needs_funding and not status.data["funded"]:
        return []
    return sorted(hold["seller_id"] for hold in status.data["holds"] if hold["kept"] > 0)
