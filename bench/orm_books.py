"""
The baselines' escrow: one SQLAlchemy ORM transaction per message, double entry, a balance row per seller.

Like Holdfast it verifies each Ed25519 signature, matches a bank credit to each order, releases money that is
due and funded, and publishes three signed, confirmed events to the shop. It has no schema validation, inbox,
outbox or hash chain.
"""

import base64
import json
import os
import threading
import time
from datetime import UTC, datetime, timedelta
from functools import cache
from typing import Any
from uuid import uuid4

import pika
from nacl.signing import SigningKey, VerifyKey
from sqlalchemy import BigInteger, DateTime, Engine, ForeignKey, create_engine, func, select
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column

from infra.rabbitmq.connection import BrokerConnection, Channel

# JSON that `baselines.py` writes: the servers' URLs, the senders' public key, the queue and the period.
SETTINGS = json.loads(os.environ["BENCH_BASELINE"])
PROTECTION_SECONDS = SETTINGS["protection_seconds"]

_SENDERS_KEY = VerifyKey(bytes.fromhex(SETTINGS["public_key"]))
_OWN_KEY = SigningKey.generate()
_of_thread = threading.local()


class Base(DeclarativeBase):
    type_annotation_map = {int: BigInteger, datetime: DateTime(timezone=True)}  # noqa: RUF012 - as documented


class Payment(Base):
    __tablename__ = "payment"

    id: Mapped[int] = mapped_column(primary_key=True)
    order_id: Mapped[str] = mapped_column(unique=True)
    reference: Mapped[str] = mapped_column(unique=True)
    amount: Mapped[int]
    currency: Mapped[str]
    release_at: Mapped[datetime]
    funded: Mapped[bool]


class Credit(Base):
    __tablename__ = "credit"

    id: Mapped[int] = mapped_column(primary_key=True)
    statement_line: Mapped[str] = mapped_column(unique=True)
    reference: Mapped[str] = mapped_column(index=True)
    amount: Mapped[int]
    currency: Mapped[str]


class Hold(Base):
    __tablename__ = "hold"

    id: Mapped[int] = mapped_column(primary_key=True)
    payment_id: Mapped[int] = mapped_column(ForeignKey("payment.id"), index=True)
    seller_id: Mapped[str]
    amount: Mapped[int]
    released: Mapped[bool]


class Entry(Base):
    __tablename__ = "entry"

    id: Mapped[int] = mapped_column(primary_key=True)
    account: Mapped[str] = mapped_column(index=True)
    currency: Mapped[str]
    amount: Mapped[int]


class Balance(Base):
    __tablename__ = "balance"

    seller_id: Mapped[str] = mapped_column(primary_key=True)
    currency: Mapped[str] = mapped_column(primary_key=True)
    available: Mapped[int]


@cache
def _engine() -> Engine:
    return create_engine(SETTINGS["database_url"], pool_size=16, max_overflow=0)


def create_schema(sellers: list[str], currency: str) -> None:
    """Create the tables and each seller's balance row, so that no measured order has to create one."""
    Base.metadata.create_all(_engine())
    with Session(_engine()) as session, session.begin():
        session.add_all(Balance(seller_id=seller, currency=currency, available=0) for seller in sellers)
    _engine().dispose()


def receive(headers: dict[str, str], body: str) -> int | None:
    """Verify and book an order or a credit; return the payment's id if a release has to be scheduled."""
    signature = base64.b64decode(headers["webhook-signature"].removeprefix("v1a,"))
    _SENDERS_KEY.verify(f"{headers['webhook-id']}.{headers['webhook-timestamp']}.{body}".encode(), signature)
    event = json.loads(body)
    data = event["data"]
    answers: list[dict[str, Any]] = []
    payment_id = None
    with Session(_engine()) as session, session.begin():
        # An order and its credit may arrive at the same moment.
        session.execute(select(func.pg_advisory_xact_lock(func.hashtext(data["bank_reference"]))))
        if event["type"] == "order.paid":
            payment_id = _book_order(session, data, answers)
        else:
            _book_credit(session, data, answers)
    _publish(answers)
    return payment_id


def release(payment_id: int) -> None:
    """Release an order that is due; if it has no credit yet, the credit will release it."""
    answers: list[dict[str, Any]] = []
    with Session(_engine()) as session, session.begin():
        payment = session.get_one(Payment, payment_id, with_for_update=True)
        if payment.funded:
            _release(session, payment, answers)
    _publish(answers)


def _book_order(session: Session, order: dict[str, Any], answers: list[dict[str, Any]]) -> int:
    payment = Payment(
        order_id=order["order_id"],
        reference=order["bank_reference"],
        amount=order["amount"],
        currency=order["currency"],
        release_at=datetime.now(UTC) + timedelta(seconds=PROTECTION_SECONDS),
        funded=False,
    )
    session.add(payment)
    session.flush()
    for split in order["splits"]:
        session.add(Hold(payment_id=payment.id, released=False, **split))
        _post(session, "incoming", f"held:{split['seller_id']}", split["amount"], payment.currency)
    answers.append({"type": "order.held", "data": {"order_id": payment.order_id}})
    same = {"reference": payment.reference, "amount": payment.amount, "currency": payment.currency}
    if session.scalars(select(Credit).filter_by(**same)).first():
        _fund(session, payment, "suspense", answers)
    return payment.id


def _book_credit(session: Session, credit: dict[str, Any], answers: list[dict[str, Any]]) -> None:
    same = {"reference": credit["bank_reference"], "amount": credit["amount"], "currency": credit["currency"]}
    session.add(Credit(statement_line=credit["statement_line"], **same))
    payment = session.scalars(select(Payment).filter_by(funded=False, **same).with_for_update()).first()
    if payment is None:
        _post(session, "cash", "suspense", credit["amount"], credit["currency"])
        return
    _fund(session, payment, "cash", answers)
    if payment.release_at <= datetime.now(UTC):
        _release(session, payment, answers)


def _fund(session: Session, payment: Payment, source: str, answers: list[dict[str, Any]]) -> None:
    payment.funded = True
    _post(session, source, "incoming", payment.amount, payment.currency)
    answers.append({"type": "order.funded", "data": {"order_id": payment.order_id}})


def _release(session: Session, payment: Payment, answers: list[dict[str, Any]]) -> None:
    for hold in session.scalars(select(Hold).filter_by(payment_id=payment.id, released=False)).all():
        seller = hold.seller_id
        session.get_one(Balance, (seller, payment.currency), with_for_update=True).available += hold.amount
        hold.released = True
        _post(session, f"held:{seller}", f"available:{seller}", hold.amount, payment.currency)
        answers.append(
            {"type": "hold.released", "data": {"order_id": payment.order_id, "amount": hold.amount}}
        )


def _post(session: Session, debit: str, credit: str, amount: int, currency: str) -> None:
    session.add(Entry(account=debit, currency=currency, amount=-amount))
    session.add(Entry(account=credit, currency=currency, amount=amount))


def _publish(events: list[dict[str, Any]]) -> None:
    for event in events:
        id_, timestamp, body = str(uuid4()), str(int(time.time())), json.dumps(event)
        signature = _OWN_KEY.sign(f"{id_}.{timestamp}.{body}".encode()).signature
        headers = {
            "webhook-id": id_,
            "webhook-timestamp": timestamp,
            "webhook-signature": "v1a," + base64.b64encode(signature).decode(),
        }
        properties = pika.BasicProperties(delivery_mode=pika.DeliveryMode.Persistent, headers=headers)
        _channel().basic_publish("", SETTINGS["shop_queue"], body.encode(), properties)


def _channel() -> Channel:
    if not hasattr(_of_thread, "channel"):
        parameters = pika.URLParameters(SETTINGS["broker_url"] + "?heartbeat=0")
        _of_thread.channel = BrokerConnection(parameters).channel()
    return _of_thread.channel
