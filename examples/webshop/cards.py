"""Passes a card provider's webhooks on to Holdfast, as docs/shops/card-webhooks.md describes."""

import uuid
from datetime import datetime, timedelta
from typing import Any

from sqlalchemy import Connection, Row, func, select

from examples.webshop.checkout import list_parts
from examples.webshop.database import card_payments, insert, lock_order, orders, outbox
from examples.webshop.outbox import Conflict, find_event, is_accepted, send_once

NOTICE = "notice.reported"


def report(db: Connection, notice: dict[str, Any]) -> None:
    """Store a webhook's notice. Holdfast copes with repeats, with any order, and with an unknown payment."""
    _lock_payment(db, notice["provider_reference"])
    order = lock_order(db, provider_reference=notice["provider_reference"])
    id_ = f"{notice['kind']} {notice['case_id']}"
    if find_event(db, NOTICE, id_):
        id_ += f" {uuid.uuid4()}"
    elif order and order.complaint and notice["kind"] == "dispute":
        # A buyer who complains and then goes to their bank disputes the same items. Holdfast fits the
        # shares to the amount, and keeps them for the case's later notices.
        notice = notice | {"shares": list_parts({seller: order.splits[seller] for seller in order.complaint})}
        db.execute(orders.update().filter_by(order_id=order.order_id).values(complaint=[]))
    send_once(db, order.order_id if order else "", NOTICE, id_, notice)


def name_sellers(db: Connection, order: Row, case_id: str, cents: dict[str, int]) -> None:
    """Divide a refund or dispute among sellers, by sending its first notice again with shares."""
    first = find_event(db, NOTICE, f"refund {case_id}") or find_event(db, NOTICE, f"dispute {case_id}")
    if first is None or first.data["provider_reference"] != order.provider_reference:
        raise Conflict("no webhook has reported this refund or dispute of the order")
    # An earlier time leaves the case's outcome and amount as they are. A different one each time keeps
    # Holdfast from taking a return to former sellers for a repeat.
    seconds = db.scalar(select(func.count()).select_from(outbox).filter_by(order_id=order.order_id))
    earlier = datetime.fromisoformat(first.data["occurred_at"]) - timedelta(seconds=seconds)
    change = {"occurred_at": earlier.isoformat(), "amount": sum(cents.values()), "shares": list_parts(cents)}
    send_once(db, order.order_id, NOTICE, str(uuid.uuid4()), first.data | change)


def cancel(db: Connection, provider_reference: str) -> None:
    """Record that a payment was never captured. Its order may come later."""
    _lock_payment(db, provider_reference, is_cancelled=True)
    if order_id := db.scalar(select(orders.c.order_id).filter_by(provider_reference=provider_reference)):
        cancel_if_due(db, order_id)


def cancel_if_due(db: Connection, order_id: str) -> None:
    payment = db.scalar(select(orders.c.provider_reference).filter_by(order_id=order_id))
    if payment and _lock_payment(db, payment).is_cancelled and is_accepted(db, "order.paid", order_id):
        send_once(db, order_id, "order.cancelled", order_id, {"order_id": order_id})


def _lock_payment(db: Connection, provider_reference: str, **change: bool) -> Row:
    """Lock and return a payment, so that its webhooks and its `order.held` are handled one at a time."""
    row = {"provider_reference": provider_reference} | change
    upsert = insert(db, card_payments).values(row)
    upsert = upsert.on_conflict_do_update(index_elements=card_payments.primary_key, set_=row)
    return db.execute(upsert.returning(card_payments)).one()
