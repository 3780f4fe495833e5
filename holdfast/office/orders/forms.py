"""The figures and the page of the orders that a form names."""

from sqlalchemy import Connection, func, select

from accounting.actions.command import Facts
from accounting.actions.form import Values, list_lines
from holdfast.console.formats import link_to, money
from infra.postgres.tables import payments


def describe_orders(connection: Connection, values: Values) -> Facts:
    of = payments.c
    query = (
        select(of.currency, func.sum(of.amount_minor))
        .where(
            of.shop_id == values.get("shop", ""),
            of.order_id.in_(list_lines(values["order"])),
            of.state == "received",
        )
        .group_by(of.currency)
    )
    totals = [money(int(total_minor), currency) for currency, total_minor in connection.execute(query)]
    return [("Ordered", ", ".join(totals))] if totals else []


def order_page(values: Values) -> str:
    """Link to the order's page, if the form names exactly one."""
    orders = list_lines(values.get("order", ""))
    return link_to("order", values.get("shop"), orders[0]) if len(orders) == 1 else ""
