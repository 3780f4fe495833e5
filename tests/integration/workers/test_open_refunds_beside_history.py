"""
The search for open refunds reads no finished ones.

Its conditions are costly for each row. If the planner sees that cost, it reads a whole second index, in the
hope of evaluating them for fewer rows.
"""

from contextlib import closing

import pytest
from sqlalchemy import text

from tests.workflow_support.events import order_data, order_paid, refund_requested
from tests.workflow_support.harness import Harness
from workers.query.listing.lists import ListFilter
from workers.query.records.refunds import REFUNDS
from workers.relay.store import find_stuck_refunds

pytestmark = pytest.mark.custom_plans

OPEN = 20
FINISHED = 1_000
ADD_HISTORY = f"""
    INSERT INTO refunds
    SELECT copy.* FROM refunds AS r, generate_series(1, {FINISHED // OPEN}) AS n,
        jsonb_populate_record(r, jsonb_build_object(
            'refund_key', gen_random_uuid(), 'refund_id', n, 'end_to_end_id', r.end_to_end_id || n,
            'state', CASE n % 25 WHEN 0 THEN CAST(:rare AS text) ELSE 'settled' END)) AS copy
"""
# A scan that lacks an index's first column reports only its matches, so the pages count too.
ENTRIES_AND_PAGES = """
    SELECT sum(pg_stat_get_xact_tuples_returned(indexrelid) + pg_stat_get_xact_blocks_fetched(indexrelid))
    FROM pg_index WHERE indrelid = to_regclass('refunds') AND NOT indisprimary
"""


@pytest.fixture(scope="module", autouse=True)
def one_open_refund_in_each_shop(engine):
    with closing(Harness(engine)) as harness:
        for _ in range(OPEN):
            shop = harness.a_shop()
            order = order_data()
            harness.send_orders(order_paid(shop, order))
            harness.send_buyer_requests(refund_requested(shop, order, {"s-1": 100}))
        # As many pages as a larger table's index has.
        harness.execute("ALTER INDEX refunds_by_state_idx SET (fillfactor = 10)")


@pytest.fixture(params=["waiting", "cancelled"])
def work_of(engine, request):
    """Count a function's reads beside a history in which every 25th refund has the given state."""
    with engine.connect() as connection:
        connection.execute(text(ADD_HISTORY), {"rare": request.param})
        # Rows that have been updated lie all over the table.
        connection.execute(text("CLUSTER refunds USING refunds_end_to_end_id_key"))
        connection.execute(text("ANALYZE refunds, payments, shops"))
        # These tables are small, so PostgreSQL would rightly scan them.
        for method in ("seqscan", "mergejoin", "hashjoin"):
            connection.execute(text(f"SET LOCAL enable_{method} = off"))

        def count(read):
            before = connection.scalar(text(ENTRIES_AND_PAGES))
            read(connection)
            return connection.scalar(text(ENTRIES_AND_PAGES)) - before

        yield count


def test_the_overdue_scan_reads_no_finished_refunds(work_of):
    def scan(connection):
        find_stuck_refunds(connection, grace_seconds=0, submitted_grace_seconds=0, limit=100)

    assert OPEN <= work_of(scan) < FINISHED // 3


@pytest.mark.parametrize("state", ["with_provider", "waiting"])
def test_a_list_of_all_shops_reads_no_finished_refunds(work_of, state):
    def read(connection):
        list(REFUNDS.read(connection, ListFilter(state=state, limit=50)))

    assert OPEN <= work_of(read) < FINISHED // 3
