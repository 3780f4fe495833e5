"""The tests' ledger check stays fast with many orders, and finds a single wrong hold."""

import pytest

from tests.workflow_support.books import ARE_BROKEN, find_violations
from tests.workflow_support.events import bank_credited, credit_data, order_data, order_paid

pytestmark = pytest.mark.custom_plans

ORDERS = 2_000


def test_ledger_invariant_query_is_not_quadratic_and_detects_one_corrupted_hold(clock, harness):
    shop = harness.a_shop(fee_bps=100)
    orders = [order_data() for _ in range(ORDERS)]
    harness.send_orders(*(order_paid(shop, order) for order in orders))
    harness.send_bank_events(*(bank_credited(credit_data(order)) for order in orders))
    clock.step(4 * 86_400)
    harness.fire_timers()
    assert harness.value("SELECT count(*) FROM holds WHERE state = 'released'") == ORDERS
    harness.execute("ANALYZE")

    [explained] = harness.value(f"EXPLAIN (ANALYZE, TIMING OFF, FORMAT JSON) {ARE_BROKEN}")
    assert discarded_pairs(explained["Plan"]) < 10 * ORDERS

    refund = "UPDATE holds SET refunded_minor = :minor WHERE order_id = :order"
    harness.execute(refund, minor=1, order=orders[-1]["order_id"])
    assert len(find_violations(harness.engine)["every cent of a hold has one fate"]) == 1
    harness.execute(refund, minor=0, order=orders[-1]["order_id"])


def discarded_pairs(node):
    own = node.get("Rows Removed by Join Filter", 0) * node["Actual Loops"]
    return own + sum(map(discarded_pairs, node.get("Plans", ())))
