"""The shop's own database: SQLite for a first try, PostgreSQL for several hosts. Run this module once."""

import os
from collections.abc import Sequence

from sqlalchemy import (
    JSON,
    BigInteger,
    Boolean,
    Column,
    Connection,
    Double,
    Engine,
    Index,
    Integer,
    MetaData,
    Row,
    Table,
    Text,
    create_engine,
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
    # The sellers of the items that the buyer last complained about.
    Column("complaint", JSON, nullable=False, default=[]),
    # The provider has cancelled the card payment.
    Column("is_cancelled", Boolean, nullable=False, default=False),
    # Both from the latest `order.funded` or `order.unfunded`.
    Column("is_funded", Boolean, nullable=False, default=False),
    Column("sequence", BigInteger, nullable=False, default=0),
)
shipments = Table(
    "shipments",
    metadata,
    Column("order_id", Text, primary_key=True),
    Column("seller_id", Text, primary_key=True),
    # The warehouse sets this before it sends the parcel. Until then, a refund can remove the row.
    Column("is_sent", Boolean, nullable=False, default=False),
)
outbox = Table(
    "outbox",
    metadata,
    # The event's type and business id, such as "order.paid o-1".
    Column("key", Text, primary_key=True),
    Column("order_id", Text, nullable=False),
    Column("type", Text, nullable=False),
    Column("data", JSON, nullable=False),
    Column("event_id", Text, nullable=False, unique=True),
    # Unix time; null once the event has its final answer.
    Column("send_at", Double),
    # "accepted", or the reason of a final rejection.
    Column("answer", Text),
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
    # The order whose price it concerns.
    Column("order_id", Text, index=True),
    Column("sequence", BigInteger, nullable=False),
    *(Column(account, BigInteger, nullable=False) for account in ACCOUNTS),
)
payments = Table(
    "payments",
    metadata,
    Column("provider_reference", Text, primary_key=True),
    # The webhooks that came while no order had this card payment.
    Column("early_notices", JSON, nullable=False, default=[]),
)
# A refund, dispute or inquiry at the card provider, under the provider's id.
cases = Table(
    "cases",
    metadata,
    Column("case_id", Text, primary_key=True),
    Column("order_id", Text, nullable=False, index=True),
    Column("kind", Text, nullable=False),
    # Its own id, or that of the failed refund which it repeats.
    Column("request_id", Text, nullable=False),
    # The sellers who bear it, each with the most that they can bear. The sellers never change.
    Column("limits", JSON, nullable=False),
    # False while a refund is known only from its failure.
    Column("is_made", Boolean, nullable=False, default=False),
    Column("outcome", Text, nullable=False, default="open"),
    Column("outcome_at", Double, nullable=False, default=0),
    Column("amount", BigInteger, nullable=False),
    # Rises when the amount changes or a win is overturned, because an assignment cannot be changed.
    Column("round", Integer, nullable=False, default=1),
    # Pairs of a round and an amount that no longer apply.
    Column("superseded", JSON, nullable=False, default=[]),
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


def lock_order(db: Connection, **key: str) -> Row | None:
    """Lock and return an order, so that its webhooks and answers are handled one at a time."""
    # SQLite has no SELECT FOR UPDATE.
    statement = orders.update().filter_by(**key).values(buyer_id=orders.c.buyer_id).returning(orders)
    return db.execute(statement).first()


def lock_payment(db: Connection, provider_reference: str) -> Row:
    """Lock and return a card payment, so that its checkout and a webhook cannot miss each other."""
    key = {"provider_reference": provider_reference}
    statement = insert(db, payments).values(key).on_conflict_do_update(index_elements=list(key), set_=key)
    return db.execute(statement.returning(payments)).one()


def find_cases(db: Connection, order_id: str) -> Sequence[Row]:
    return db.execute(cases.select().filter_by(order_id=order_id)).all()


if __name__ == "__main__":
    metadata.create_all(connect())
