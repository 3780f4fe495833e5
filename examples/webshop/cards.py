"""Passes a card provider's webhooks on to Holdfast, as docs/shops/cards.md describes."""

import logging
import uuid
from datetime import datetime, timedelta
from typing import Annotated, Any

from pydantic import BaseModel, Field
from sqlalchemy import Connection, Row, func, select

from examples.webshop.checkout import list_parts
from examples.webshop.database import (
    card_payments,
    card_refunds,
    failed_refunds,
    insert,
    insert_new,
    orders,
    outbox,
    separate_cases,
)
from examples.webshop.outbox import NOTICE, Conflict, as_new, find_event, is_accepted, send_once

IS_DUE = card_refunds.c.made_as.is_(None) | card_refunds.c.made_as.in_(select(failed_refunds.c.case_id))

log = logging.getLogger(__name__)


class MadeRefund(BaseModel):
    # The provider's id of the refund or dispute that has repaid the buyer, or how else it was paid.
    made_as: Annotated[str, Field(min_length=1)]


def report(db: Connection, notice: dict[str, Any]) -> None:
    """Store a webhook's notice. Holdfast copes with repeats, with any order, and with an unknown payment."""
    payment = notice["provider_reference"]
    _lock_payment(db, payment)
    if notice["outcome"] == "failed":
        insert_new(db, failed_refunds, case_id=notice["case_id"])
    id_ = f"{notice['kind']} {notice['case_id']}"
    if find_event(db, NOTICE, id_):
        id_ += f" {uuid.uuid4()}"
    if order_id := db.scalar(select(orders.c.order_id).filter_by(provider_reference=payment)):
        send_once(db, order_id, NOTICE, id_, notice | _provider_of(db, order_id))
    else:
        send_once(db, f"payment {payment}", NOTICE, id_, notice)


def name_sellers(db: Connection, order: Row, case_id: str, cents: dict[str, int]) -> None:
    """Divide a refund or dispute among sellers, by sending its first notice again with shares."""
    if not is_accepted(db, "order.paid", order.order_id):
        raise Conflict("Holdfast has not accepted this order")
    first = find_event(db, NOTICE, f"refund {case_id}") or find_event(db, NOTICE, f"dispute {case_id}")
    if first is None or first.data["provider_reference"] != order.provider_reference:
        raise Conflict("no webhook has reported this refund or dispute of the order")
    # An earlier time than the webhook's leaves the case's outcome and amount as they are. A later one than
    # the last correction's replaces that.
    count = db.scalar(select(func.count()).select_from(outbox).filter_by(order_id=order.order_id))
    earlier = datetime.fromisoformat(first.data["occurred_at"]) + timedelta(seconds=-1, microseconds=count)
    change = {"occurred_at": earlier.isoformat(), "amount": sum(cents.values()), "shares": list_parts(cents)}
    send_once(db, order.order_id, NOTICE, str(uuid.uuid4()), first.data | change)


def list_refund(db: Connection, event_id: str, refunded: dict[str, Any]) -> None:
    """
    List a `hold.refunded` of a card order, to be made at the provider.

    Nothing else may cause a refund there. If staff and Holdfast's operators decide a dispute alike, both get
    an acceptance, but there is only one such event.
    """
    if payment := db.scalar(select(orders.c.provider_reference).filter_by(order_id=refunded["order_id"])):
        refund_id = refunded.get("refund_id") or refunded["dispute_id"]
        row = {"provider_reference": payment, "amount": refunded["amount"], "refund_id": refund_id}
        insert_new(db, card_refunds, event_id=event_id, **row)


def drop_refund(db: Connection, refund_id: str) -> None:
    """Holdfast's operators have returned a refund's money to its sellers, so it must never be made."""
    db.execute(card_refunds.update().filter_by(refund_id=refund_id).where(IS_DUE).values(made_as="cancelled"))


def keep_separate(db: Connection, order: Row, case_id: str) -> None:
    """Record that a refund or dispute at the provider repays none of the order's listed refunds."""
    if order.provider_reference is None:
        raise Conflict("this order was not paid by card")
    insert_new(db, separate_cases, provider_reference=order.provider_reference, case_id=case_id)


def cancel(db: Connection, provider_reference: str) -> None:
    """Record that a payment was never captured. Its order may come later."""
    _lock_payment(db, provider_reference, is_cancelled=True)
    order_id = db.scalar(select(orders.c.order_id).filter_by(provider_reference=provider_reference))
    if order_id and is_accepted(db, "order.paid", order_id):
        send_once(db, order_id, "order.cancelled", order_id, {"order_id": order_id})


def record_failed_capture(db: Connection, provider_reference: str) -> None:
    """The provider may capture it again, so this cancels nothing. The order ships once it is funded."""
    _lock_payment(db, provider_reference, has_failed_capture=True)
    log.warning("The capture of payment %s has failed", provider_reference)


def catch_up(db: Connection, order_id: str) -> None:
    """Pass on the webhooks that came before an order's `order.held`."""
    payment = db.scalar(select(orders.c.provider_reference).filter_by(order_id=order_id))
    if payment is None:
        return
    if _lock_payment(db, payment).is_cancelled:
        cancel(db, payment)
    # Only the answer to a notice of a held order shows that the order's status includes it.
    is_early = outbox.c.order_id.in_([order_id, f"payment {payment}"])
    for notice in db.execute(outbox.select().where(is_early).filter_by(type=NOTICE)).all():
        change = {"order_id": order_id, "data": notice.data | _provider_of(db, order_id)}
        db.execute(outbox.update().filter_by(key=notice.key).values(change | as_new()))


def _provider_of(db: Connection, order_id: str) -> dict[str, str]:
    """Holdfast finds an order by the provider that the order names, whatever the shop's settings say."""
    return {"provider": find_event(db, "order.paid", order_id).data["provider"]}


def _lock_payment(db: Connection, provider_reference: str, **change: bool) -> Row:
    """Lock and return a payment, so that its webhooks and its `order.held` are handled one at a time."""
    row = {"provider_reference": provider_reference} | change
    upsert = insert(db, card_payments).values(row)
    upsert = upsert.on_conflict_do_update(index_elements=card_payments.primary_key, set_=row)
    return db.execute(upsert.returning(card_payments)).one()
