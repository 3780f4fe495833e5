"""The shop's own database: SQLite for a first try, PostgreSQL for several hosts. Run this module once."""

import os

from sqlalchemy import (
    JSON,
    BigInteger,
    Boolean,
    Column,
    Connection,
    Double,
    Engine,
    Index,
    MetaData,
    Row,
    Table,
    Text,
    create_engine,
    false,
    text,
)
from sqlalchemy.dialects import postgresql, sqlite

ACCOUNTS = ("held", "available", "in_payout", "paid_out", "owed", "commission")

metadata = MetaData()
orders = Table(
    "orders",
    metadata,
    Column("order_id", Text, primary_key=True),
    Column("buyer_id", Text, nullable=False),
    # Each seller's part, in cents.
    Column("splits", JSON, nullable=False),
    Column("provider_reference", Text, unique=True),
)
shipments = Table(
    "shipments",
    metadata,
    Column("order_id", Text, primary_key=True),
    Column("seller_id", Text, primary_key=True),
    # The warehouse sets this before it sends the parcel.
    Column("is_sent", Boolean, nullable=False, default=False),
)
deliveries = Table(
    "deliveries",
    metadata,
    Column("order_id", Text, primary_key=True),
    Column("seller_id", Text, primary_key=True),
    # "carrier" or "buyer".
    Column("confirmed_by", Text, nullable=False),
)
outbox = Table(
    "outbox",
    metadata,
    # The event's type and business id, such as "order.paid o-1".
    Column("key", Text, primary_key=True),
    # For a notice whose payment has no order yet, that payment, such as "payment pi_1".
    Column("order_id", Text, nullable=False, index=True),
    Column("type", Text, nullable=False),
    Column("data", JSON, nullable=False),
    Column("event_id", Text, nullable=False, unique=True),
    # Unix time; null once the event has its final answer.
    Column("send_at", Double),
    # "accepted", or the reason of a final rejection.
    Column("answer", Text),
    # Unix time of that answer, by Holdfast's clock. Only `resend.py` reads it.
    Column("answered_at", Double),
    Index("outbox_due", "send_at", postgresql_where=text("send_at IS NOT NULL")),
)
handled_events = Table("handled_events", metadata, Column("event_id", Text, primary_key=True))
# What each event adds to a seller's balances. A withdrawal has one row, from its latest event.
entries = Table(
    "entries",
    metadata,
    Column("seller_id", Text, primary_key=True),
    Column("currency", Text, primary_key=True),
    Column("source", Text, primary_key=True),
    Column("sequence", BigInteger, nullable=False),
    *(Column(account, BigInteger, nullable=False) for account in ACCOUNTS),
)
card_payments = Table(
    "card_payments",
    metadata,
    Column("provider_reference", Text, primary_key=True),
    # The provider has cancelled it, perhaps before its order came.
    Column("is_cancelled", Boolean, nullable=False, default=False),
    Column("has_failed_capture", Boolean, nullable=False, server_default=false()),
)
# What the shop must refund at its card provider, whether its own staff or Holdfast's operators decided it.
card_refunds = Table(
    "card_refunds",
    metadata,
    # The id of the `hold.refunded` event.
    Column("event_id", Text, primary_key=True),
    Column("provider_reference", Text, nullable=False, index=True),
    Column("amount", BigInteger, nullable=False),
    # The provider's id of the refund, dispute or short capture that has repaid the buyer; or other text.
    Column("made_as", Text),
    # The event's `refund_id` or `dispute_id`.
    Column("refund_id", Text),
)
# The provider's refunds that have failed. What was made as one of them is due again.
failed_refunds = Table("failed_refunds", metadata, Column("case_id", Text, primary_key=True))
# The provider's refunds and disputes of which staff have said that they repay none of `card_refunds`.
separate_cases = Table(
    "separate_cases",
    metadata,
    Column("provider_reference", Text, primary_key=True),
    Column("case_id", Text, primary_key=True),
)


def connect() -> Engine:
    url = os.environ.get("SHOP_DATABASE_URL", "sqlite:///webshop.sqlite3")
    return create_engine(url.replace("postgresql://", "postgresql+psycopg://", 1), pool_pre_ping=True)


def insert(db: Connection, table: Table) -> postgresql.Insert | sqlite.Insert:
    """Return an INSERT that can have an ON CONFLICT clause."""
    return (sqlite if db.dialect.name == "sqlite" else postgresql).insert(table)


def insert_new(db: Connection, table: Table, **row: object) -> bool:
    """Insert a row unless its key exists; return whether it is new."""
    statement = insert(db, table).on_conflict_do_nothing().returning(*table.primary_key)
    return db.execute(statement, row).first() is not None


def lock_order(db: Connection, order_id: str) -> Row | None:
    """Lock and return an order, so that its requests are handled one at a time."""
    # SQLite has no SELECT FOR UPDATE.
    statement = orders.update().filter_by(order_id=order_id).values(buyer_id=orders.c.buyer_id)
    return db.execute(statement.returning(orders)).first()


if __name__ == "__main__":
    metadata.create_all(connect())
