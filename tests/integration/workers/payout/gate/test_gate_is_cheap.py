"""Every submission and status query runs the gate's SQL statement, which is expensive to plan."""

import pytest
from sqlalchemy import text

from workers.payout.gate.store import find_verdicts, gate_sql

pytestmark = pytest.mark.custom_plans


def test_gate_query_is_not_replanned_for_each_call(harness):
    with harness.engine.connect() as connection:
        connection.execute(text("SET LOCAL enable_seqscan = off"))
        for _ in range(12):
            find_verdicts(connection, ["an id"])
        plans = "SELECT sum(generic_plans) FROM pg_prepared_statements WHERE statement LIKE '%transfer_gate%'"
        assert connection.scalar(text(plans)) > 0


def test_gate_lookup_does_not_scan_open_transfers_despite_stale_statistics(harness):
    with harness.engine.connect() as connection:
        connection.execute(text("SET LOCAL session_replication_role = replica"))
        connection.execute(
            text("""
                INSERT INTO transfers (payout_id, end_to_end_id, state, created_at, touched_at)
                SELECT gen_random_uuid(), md5(CAST(n AS text)), 'settled', now(), now()
                FROM generate_series(1, 5000) AS n
            """)
        )
        connection.execute(text("ANALYZE transfers"))

        def plan(query):
            return "\n".join(connection.scalars(text(f"EXPLAIN {query}")))

        given = "(SELECT 'an id' AS end_to_end_id OFFSET 0) AS given"
        assert "_open_idx" not in plan(f"SELECT * FROM {given}, LATERAL {gate_sql('given')} AS g")
        assert "_open_idx" not in plan("SELECT * FROM transfer_verdicts")
        assert "transfers_open_idx" in plan("SELECT * FROM transfer_gate WHERE is_open")
