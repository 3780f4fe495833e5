"""The figures of the form that assigns a card loss."""

from sqlalchemy import Connection, select

from accounting.actions.form import Figures, Values
from holdfast.console.formats import money
from infra.postgres.tables import holds, payments


def read_splits(connection: Connection, values: Values) -> Figures:
    query = (
        select(*holds.c["seller_id", "currency", "amount_minor"])
        .join_from(payments, holds, holds.c.payment_id == payments.c.payment_id)
        .where(payments.c.shop_id == values.get("shop", ""), payments.c.order_id == values.get("order", ""))
    )
    splits = connection.execute(query.order_by(holds.c.seller_id)).all()
    sellers = [
        (split.seller_id, f"{split.seller_id}, whose part is {money(split.amount_minor, split.currency)}")
        for split in splits
    ]
    return Figures(currency=splits[0].currency if splits else "", choices={"parts": sellers})
