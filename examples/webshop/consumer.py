"""Handles Holdfast's events: keeps the books, records answers and lists shipments. Run any number."""

import logging
import os
from functools import partial

from sqlalchemy import Connection, Engine

from examples.books import Books
from examples.webshop import cards, outbox, shipping
from examples.webshop.database import (
    ACCOUNTS,
    connect,
    entries,
    handled_events,
    insert,
    insert_new,
    lock_order,
)
from holdfast_client import Consumer, Event


def handle(engine: Engine, event: Event) -> None:
    """Record an event's id in the same transaction as its effects, so that a repeat has none."""
    with engine.begin() as db:
        if not insert_new(db, handled_events, event_id=event.id):
            return
        order = "order_id" in event.data and lock_order(db, order_id=event.data["order_id"])
        keep_books(db, event)
        if event.type in {"order.funded", "order.unfunded"}:
            shipping.record_funding(db, event)
        elif event.answer_to:
            rejection = event.data["reason"] if event.type.endswith(".rejected") else None
            if order_id := outbox.record_answer(db, event.answer_to, rejection):
                cards.send_next_events(db, order_id)
        if order:
            shipping.update_shipments(db, order.order_id)


def keep_books(db: Connection, event: Event) -> None:
    books = Books()
    books.add(event.envelope)
    withdrawal_id = event.type.startswith(("withdrawal.", "payout.")) and event.data.get("withdrawal_id")
    source = f"withdrawal {withdrawal_id}" if withdrawal_id else event.id
    for (seller_id, currency), adds in books.balances().items():
        if not (seller_id and currency):  # a rejection may name neither
            continue
        row = {"sequence": event.data.get("sequence", 0)} | {account: adds[account] for account in ACCOUNTS}
        row["order_id"] = None if event.type == "credit.accepted" else event.data.get("order_id")
        new = insert(db, entries).values(seller_id=seller_id, currency=currency, source=source, **row)
        is_later = entries.c.sequence < row["sequence"]
        db.execute(new.on_conflict_do_update(index_elements=entries.primary_key, set_=row, where=is_later))


if __name__ == "__main__":
    logging.basicConfig(level=logging.INFO)
    logging.getLogger("pika").setLevel(logging.CRITICAL)
    Consumer.from_file(os.environ["SHOP_FILE"]).run(partial(handle, connect()))
