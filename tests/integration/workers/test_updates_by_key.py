"""A batch's update finds its rows by key, so a plan made for a small table stays good while it grows."""

import re

import pytest
from sqlalchemy import event

from tests.workflow_support.events import (
    bank_credited,
    bank_debited,
    credit_data,
    debit_data,
    order_data,
    order_paid,
    refund_requested,
)
from tests.workflow_support.schemas import in_schema

pytestmark = pytest.mark.custom_plans

_UPDATE = re.compile(r"\s*UPDATE (payments|holds|bank_credits|bank_debits)\b.*\bunnest\(", re.DOTALL)


def test_order_updates_are_never_planned_as_whole_table_joins(harness):
    plans = {}

    def explain(connection, _cursor, statement, values, *_):
        if update := _UPDATE.match(statement):
            with connection.connection.cursor() as cursor:
                cursor.execute("SET LOCAL enable_nestloop = off")
                cursor.execute(f"EXPLAIN {in_schema(statement)}", values)
                plans[update[1], statement] = "\n".join(row[0] for row in cursor.fetchall())
                cursor.execute("SET LOCAL enable_nestloop = on")

    shop = harness.a_shop()
    order = order_data()
    event.listen(harness.engine, "before_cursor_execute", explain)
    harness.released_order(shop)
    harness.send_orders(order_paid(shop, order))
    credit = credit_data(order)
    harness.send_bank_events(bank_credited(credit))
    harness.send_bank_events(bank_credited(credit | {"text": "a late detail"}))
    harness.send_buyer_requests(refund_requested(shop, order, {"s-1": 100}, refund_id="r-1"))
    harness.send_bank_events(bank_debited(debit_data(order)))
    event.remove(harness.engine, "before_cursor_execute", explain)

    assert {table for table, _ in plans} == {"payments", "holds", "bank_credits", "bank_debits"}
    assert [
        plan for plan in plans.values() if re.search(r"(Merge|Hash) Join|Join Filter: \(\w+\.\w+_id", plan)
    ] == []
