"""
Handles Holdfast's events: keeps the books, records answers and lists shipments.

If the shop's file has a `broker_url`, run any number of this module. Otherwise `web.py` gets the events as
webhooks, and passes them to the same `handle`.
"""

import logging
import os
from functools import partial

from sqlalchemy import Connection, Engine

from examples.books import Books
from examples.webshop import cards, outbox, shipping
from examples.webshop.database import ACCOUNTS, connect, entries, handled_events, insert, insert_new
from holdfast_client import Consumer, Event

log = logging.getLogger(__name__)


def handle(engine: Engine, event: Event) -> None:
    """Record an event's id in the same transaction as its effects, so that a repeat has none."""
    with engine.begin() as db:
        if not insert_new(db, handled_events, event_id=event.id):
            return
        keep_books(db, event)
        rejection = event.data["reason"] if event.type.endswith(".rejected") else None
        if event.answer_to:
            outbox.record_answer(db, event.answer_to, rejection, outbox.time_of(event))
        if rejection or "warning" in event.data or event.type in {"delivery.overdue", "loss.unassigned"}:
            log.warning("%s: %s", event.type, event.data)
        if event.type == "hold.refunded":
            cards.list_refund(db, event.id, event.data)
        if event.type == "refund.failed" and event.data.get("reason") == "cancelled":
            cards.drop_refund(db, event.data["refund_id"])
        if event.type == "order.held":
            cards.catch_up(db, event.data["order_id"])
        if event.type in {"order.held", "order.funded"}:
            shipping.list_parcels(db, event.data["order_id"], is_funded=event.type == "order.funded")


def keep_books(db: Connection, event: Event) -> None:
    books = Books()
    books.add(event.envelope)
    withdrawal_id = event.type.startswith(("withdrawal.", "payout.")) and event.data.get("withdrawal_id")
    source = f"withdrawal {withdrawal_id}" if withdrawal_id else event.id
    for (seller_id, currency), adds in books.balances().items():
        if not (seller_id and currency):  # a rejection may name neither
            continue
        row = {"sequence": event.data.get("sequence", 0)} | {account: adds[account] for account in ACCOUNTS}
        new = insert(db, entries).values(seller_id=seller_id, currency=currency, source=source, **row)
        is_later = entries.c.sequence < row["sequence"]
        db.execute(new.on_conflict_do_update(index_elements=entries.primary_key, set_=row, where=is_later))


if __name__ == "__main__":
    logging.basicConfig(level=logging.INFO)
    logging.getLogger("pika").setLevel(logging.CRITICAL)
    Consumer.from_file(os.environ["SHOP_FILE"]).run(partial(handle, connect()))
