"""
The rows that PostgreSQL reads for a batch are proportional to the batch, whatever else is in the tables.

The statistics are as misleading as they get: taken on small tables, with nothing in suspense.
Finished history needs a simulated marketplace, so `tests/marketplace/test_fixed_seed.py` covers it.
"""

from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager

import pytest
from sqlalchemy import event, text

from tests.workflow_support.events import (
    bank_credited,
    bank_debited,
    credit_data,
    debit_data,
    dispute_opened,
    dispute_resolved,
    fresh,
    order_data,
    order_paid,
    refund_requested,
)
from tests.workflow_support.harness import Harness
from workers.payment.statement_entries import overdue_store
from workers.relay import store

pytestmark = pytest.mark.custom_plans

BATCH = 10
BACKLOG = 1_500
ROWS_READ = """
    SELECT relname, pg_stat_get_xact_tuples_returned(oid) FROM pg_class
    WHERE relnamespace = to_regnamespace(current_schema()) AND pg_stat_get_xact_tuples_returned(oid) > 0
"""


@contextmanager
def rows_read(engine) -> Iterator[Counter]:
    """Count the rows and index entries that committed transactions read, by table or index."""
    counted = Counter()
    at_begin = {}

    def read(connection):
        return Counter(dict(connection.connection.driver_connection.execute(ROWS_READ).fetchall()))

    listeners = {
        "begin": lambda connection: at_begin.update({connection: read(connection)}),
        "commit": lambda connection: counted.update(read(connection) - at_begin.pop(connection)),
    }
    for name, listener in listeners.items():
        event.listen(engine, name, listener)
    try:
        yield counted
    finally:
        for name, listener in listeners.items():
            event.remove(engine, name, listener)


def work_by_stage(harness, shop, size) -> dict[str, Counter]:
    """Take groups of `size` orders along each path, a batch at a time."""
    released, early, charged_back, disputed, refunded = (
        [order_data() for _ in range(size)] for _ in range(5)
    )
    others = [*charged_back, *disputed, *refunded]
    disputes = [fresh("d") for _ in disputed]
    work = {}

    def stage(name, act, events=(), *, answer=None):
        with rows_read(harness.engine) as work[name]:
            emitted = act(*events)
        assert answer is None or sum(event.type == answer for event in emitted) == size

    harness.send_orders(*(order_paid(shop, order) for order in others))
    harness.send_bank_events(*(bank_credited(credit_data(order)) for order in others))
    stage("orders", harness.send_orders, [order_paid(shop, order) for order in released], answer="order.held")
    credits_ = [bank_credited(credit_data(order)) for order in released]
    stage("credits", harness.send_bank_events, credits_, answer="order.funded")
    stage("repeated credits", harness.send_bank_events, credits_)
    stage("early credits", harness.send_bank_events, [bank_credited(credit_data(order)) for order in early])
    stage("second match", harness.fire_timers, ["match_credits"])
    stage(
        "late orders",
        harness.send_orders,
        [order_paid(shop, order) for order in early],
        answer="order.funded",
    )
    debits = [bank_debited(debit_data(order)) for order in charged_back]
    stage("chargebacks", harness.send_bank_events, debits, answer="order.unfunded")
    opened = [
        dispute_opened(shop, order, dispute_id=id_) for order, id_ in zip(disputed, disputes, strict=True)
    ]
    stage("disputes", harness.send_buyer_requests, opened, answer="hold.frozen")
    stage("resolutions", harness.send_buyer_requests, [dispute_resolved(shop, id_) for id_ in disputes])
    refunds = [refund_requested(shop, order, {"s-1": 100}, refund_id=fresh("r")) for order in refunded]
    stage("refunds", harness.send_buyer_requests, refunds, answer="refund.accepted")
    for order in released:
        harness.pass_protection(shop, order["order_id"])
    stage("releases", harness.fire_timers, ["release_hold"], answer="hold.released")
    harness.delayed.clear()
    return work


def keep_first_plans(connection, _record):
    """Have each statement keep its first plan, as a worker's does from about the tenth execution."""
    connection.prepare_threshold = 0
    connection.prepared_max = None
    connection.execute("SET plan_cache_mode = force_generic_plan")
    connection.commit()


def fill_backlog(harness, shop):
    harness.send_orders(*(order_paid(shop) for _ in range(BACKLOG)))
    harness.send_bank_events(*(bank_credited(credit_data(order_data())) for _ in range(BACKLOG)))
    harness.send_bank_events(*(bank_debited(debit_data(order_data())) for _ in range(BACKLOG // 10)))
    harness.delayed.clear()


@pytest.fixture(scope="module")
def work(engine):
    """Rows read for a batch, for the same batch beside a backlog, and for a batch of ten times the size."""
    harness = Harness(engine)
    for (table,) in harness.execute("SELECT tablename FROM pg_tables WHERE schemaname = current_schema()"):
        harness.execute(f"ALTER TABLE {table} SET (autovacuum_enabled = false)")
    shop = harness.a_shop()
    work_by_stage(harness, shop, BATCH)
    harness.execute("ANALYZE")
    event.listen(engine, "connect", keep_first_plans)
    engine.dispose()
    alone = work_by_stage(harness, shop, BATCH)
    fill_backlog(harness, shop)
    yield alone, work_by_stage(harness, shop, BATCH), work_by_stage(harness, shop, 10 * BATCH)
    harness.close()


def assert_at_most(work, bound):
    above = [f"{stage}: {rows.most_common(3)}" for stage, rows in work.items() if rows.total() > bound(stage)]
    assert not above, "\n".join(above)


def test_a_backlog_adds_no_work_to_a_batch(work):
    alone, beside_backlog, _ = work
    assert_at_most(beside_backlog, lambda stage: alone[stage].total() + BACKLOG // 3)


def test_work_grows_linearly_with_the_batch_size(work):
    _, small, large = work
    assert small["credits"].total() >= BATCH
    assert_at_most(large, lambda stage: 12 * small[stage].total())


@pytest.mark.usefixtures("work")
def test_the_overdue_scan_reads_suspense_in_windows_and_reaches_all_of_it(engine, harness):
    shop = harness.a_shop()
    order = order_data()
    for _ in range(4):
        harness.send_bank_events(*(bank_credited(credit_data(order_data())) for _ in range(50)))
    harness.send_orders(order_paid(shop, order))
    harness.send_bank_events(bank_credited(credit_data(order, bank_reference="ANOTHER")))
    with engine.connect() as connection:
        # As if the order and its credit had not seen each other.
        connection.execute(text("SET LOCAL session_replication_role = replica"))
        lost = connection.scalar(
            text(
                "UPDATE bank_credits SET bank_reference = :to"
                " WHERE bank_reference = 'ANOTHER' RETURNING credit_id"
            ),
            {"to": order["bank_reference"]},
        )
        found = []
        for _ in range(8):
            arrived = overdue_store.next_suspense_window(connection, rows=60)
            found.append(
                overdue_store.find_matchable_credits(connection, grace_seconds=0, limit=9, arrived=arrived)
            )
    # The backlog, which arrived at once; two windows of two batches; the rest; and the same again.
    assert found == [[], [], [], [lost]] * 2


def test_the_overdue_scan_reads_due_holds_in_windows(engine, harness):
    shop = harness.a_shop()
    unfunded = [order_data() for _ in range(3)]
    funded = order_data()
    for order in (*unfunded, funded):
        harness.send_orders(order_paid(shop, order))
    harness.send_bank_events(bank_credited(credit_data(funded)))
    for order in (*unfunded, funded):
        harness.pass_protection(shop, order["order_id"])
    with engine.connect() as connection:
        windows = [store.next_due_window(connection, rows=2) for _ in range(4)]
        found = [store.find_overdue_holds(connection, grace_seconds=0, limit=9, due=due) for due in windows]
    assert [len(holds) for holds in found] == [0, 1, 0, 1]
    harness.fire_timers()
