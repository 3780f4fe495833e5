"""
Events for Holdfast. Each is stored in the transaction that causes it, and published until it is answered.

So a checkout works while Holdfast is down, and a crash loses nothing. A repeat with the same id is harmless.
"""

import logging
import re
import threading
import time
import uuid
from datetime import datetime
from typing import Any

from sqlalchemy import Connection, Engine, Row, exists, select

from examples.webshop.database import insert_new, outbox
from holdfast_client import Event, InvalidData, Publisher

ACCEPTED = "accepted"
NOTICE = "notice.reported"
POLL_SECONDS = 0.2
# Another process takes an event over if this one has not published it by then.
LEASE_SECONDS = 10
RESEND_SECONDS = 600
RETRY_SECONDS = 60
SECRETS = {"password", "old_password", "new_password", "destination", "holder_name"}

log = logging.getLogger(__name__)


class Conflict(Exception):
    """A request contradicts an earlier one, or comes before the answer that it needs."""


def send_once(db: Connection, order_id: str, type_: str, id_: str, data: dict[str, Any]) -> str | None:
    """Store an event, unless one has this type and business id. Return its final answer, if it has one."""
    _check(data)
    row = {"order_id": order_id, "type": type_, "data": data, "event_id": str(uuid.uuid4())}
    insert_new(db, outbox, key=f"{type_} {id_}", send_at=time.time(), **row)
    return find_event(db, type_, id_).answer


def _check(data: dict[str, Any]) -> None:
    """Raise for a secret, and for an id with which Holdfast would quarantine the event and never answer."""
    for name, value in data.items():
        if name in SECRETS:
            raise ValueError(f"{name} must never be stored: pass it to Publisher.request in `secrets`")
        if name.endswith("_id") and not (isinstance(value, str) and re.fullmatch(r"[ -~]{1,64}", value)):
            raise ValueError(f"{name} must be 1 to 64 printable ASCII characters, not {value!r}")


def find_event(db: Connection, type_: str, id_: str) -> Row | None:
    return db.execute(outbox.select().filter_by(key=f"{type_} {id_}")).first()


def is_accepted(db: Connection, type_: str, id_: str) -> bool:
    event = find_event(db, type_, id_)
    return event is not None and event.answer == ACCEPTED


def time_of(answer: Event) -> float:
    return datetime.fromisoformat(answer.envelope["time"]).timestamp()


def is_overtaken(type_: str, answer: str | None) -> bool:
    """Return whether a resolution came too late: Holdfast's operators can resolve a dispute too."""
    return type_ == "dispute.resolved" and answer in {"conflicting_duplicate", "already_resolved"}


def record_answer(db: Connection, event_id: str, rejection: str | None, answered_at: float) -> None:
    sent = db.execute(outbox.select().filter_by(event_id=event_id, answer=None)).first()
    if sent is None:
        return
    if rejection and sent.type.startswith("dispute.") and not is_overtaken(sent.type, rejection):
        # Page somebody: unless a dispute is accepted, the seller gets the money when the period ends.
        log.critical("%s has had no effect: %s", sent.key, rejection)
    if rejection and _should_retry(db, sent, rejection):
        change = as_new(delay_seconds=RETRY_SECONDS)
    else:
        change = {"answer": rejection or ACCEPTED, "answered_at": answered_at, "send_at": None}
    db.execute(outbox.update().filter_by(event_id=event_id).values(change))


def as_new(delay_seconds: float = 0) -> dict[str, Any]:
    """Return the columns that send an event again. Its old event id would get the old answer."""
    return {"event_id": str(uuid.uuid4()), "send_at": time.time() + delay_seconds, "answer": None}


def _should_retry(db: Connection, sent: Row, reason: str) -> bool:
    """Follow "Idempotency" in docs/reference/contract.md: a rejected refund has used up its id."""
    if sent.type == NOTICE:
        # The provider will not repeat it, and its order must not ship without it.
        return is_accepted(db, "order.paid", sent.order_id)
    if sent.type == "refund.requested":
        return False
    if reason == "unknown_order":
        # A dispute can overtake its order, and a restored Holdfast lacks the order until `resend.py` has run.
        paid = find_event(db, "order.paid", sent.order_id)
        return paid is not None and paid.answer in {None, ACCEPTED}
    return reason == "shop_suspended"


def publish_due(engine: Engine, publisher: Publisher) -> int:
    """Try to publish some of the events that are due; return how many."""
    now = time.time()
    is_due = outbox.c.send_at <= now
    # A refund that overtakes its order is rejected for good. A notice may come before its order, and a
    # dispute must not wait: if the answer is stuck, the period ends meanwhile.
    paid = outbox.alias("paid").c
    awaits_order = exists().where(
        paid.order_id == outbox.c.order_id,
        paid.type == "order.paid",
        paid.answer.is_(None),
    )
    may_go = outbox.c.type.in_(["order.paid", NOTICE, "dispute.opened"]) | ~awaits_order
    oldest = select(outbox.c.key).where(is_due, may_go).order_by(outbox.c.send_at).limit(50)
    lease = outbox.update().where(outbox.c.key.in_(oldest.with_for_update(skip_locked=True)))
    with engine.begin() as db:
        due = db.execute(lease.values(send_at=now + LEASE_SECONDS).returning(outbox)).all()
    for event in due:
        try:
            publisher.publish(event.type, event.data, event_id=event.event_id)
        except InvalidData as error:
            # Over HTTPS, this is the only answer. Over AMQP, it comes to the handler as a rejection.
            log.warning("Holdfast refuses %s: %s", event.key, error)
            with engine.begin() as db:
                record_answer(db, event.event_id, "invalid_data", time.time())
            continue
        except Exception:
            # The others must still go. This one is due again when its lease ends.
            log.exception("Cannot publish %s; it stays in the outbox", event.key)
            continue
        with engine.begin() as db:
            unanswered = outbox.update().filter_by(event_id=event.event_id, answer=None)
            db.execute(unanswered.values(send_at=time.time() + RESEND_SECONDS))
    return len(due)


def relay(engine: Engine, publisher: Publisher, stop: threading.Event) -> None:
    """Publish until `stop` is set. Every web process runs this in a thread."""
    while not stop.is_set():
        try:
            if not publish_due(engine, publisher):
                stop.wait(POLL_SECONDS)
        except Exception:
            log.exception("Cannot publish the outbox; trying again")
            stop.wait(1)
