"""Operators' queries use indexes and never scan a large table."""

import re
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import pytest
from sqlalchemy import Connection, Engine, event, text

from accounting.reconciliation.reversal_store import is_open_reversal_sql
from holdfast.cli.app import main
from holdfast.monitoring.backlog import read_backlogs
from holdfast.monitoring.gauges import read_gauges
from tests.workflow_support.harness import ENCRYPTION_KEY, Harness
from tests.workflow_support.schemas import in_schema
from workers.escrow.holds.exposure_store import count_released_without_credit
from workers.relay.open_work_store import find_open_work
from workers.relay.reconciler import JOBS, sweep

pytestmark = pytest.mark.custom_plans

_BIG = ("bank_credits", "disputes", "events", "holds", "inbox", "payments", "postings", "refunds")


@contextmanager
def _explained() -> Iterator[list[str]]:
    """Collect the plans of all reads, with a planner that scans a whole table only where it must."""
    plans: list[str] = []

    def explain(connection: Connection, _cursor: Any, statement: str, values: Any, *_: Any) -> None:
        if statement.lstrip().startswith(("SELECT", "WITH")):
            with connection.connection.cursor() as cursor:
                cursor.execute("SET enable_seqscan = off")
                cursor.execute(f"EXPLAIN {in_schema(statement)}", values)
                plans.append(f"{statement}\n" + "\n".join(row[0] for row in cursor.fetchall()))

    event.listen(Engine, "before_cursor_execute", explain)
    try:
        yield plans
    finally:
        event.remove(Engine, "before_cursor_execute", explain)


def _read_as_a_whole(plans: list[str]) -> list[str]:
    assert plans
    return [plan for plan in plans if any(f"Seq Scan on {table}" in plan for table in _BIG)]


@pytest.mark.parametrize(
    "command",
    [
        ("order", "list", "{shop}"),
        ("trace", "--shop", "{shop}", "--order", "{order}"),
        ("balances", "--shop", "{shop}"),
        ("statement", "--shop", "{shop}", "--from", "2100-01-01T00:00:00Z", "--to", "2100-01-02T00:00:00Z"),
        ("refund", "list"),
        ("shop", "exposure", "{shop}"),
        ("shop", "remaining", "{shop}"),
        ("withdrawal", "list"),
        ("dispute", "list"),
        ("suspense", "list", "--shop", "{shop}"),
        ("order", "find", "--reference", "ACME o-1"),
    ],
)
def test_commands_read_no_big_table_as_a_whole(
    harness: Harness, database_url: str, monkeypatch: pytest.MonkeyPatch, command: tuple[str, ...]
) -> None:
    monkeypatch.setenv("HOLDFAST_DATABASE_URL", database_url)
    monkeypatch.setenv("HOLDFAST_ENCRYPTION_KEY", ENCRYPTION_KEY)
    shop = harness.a_shop()
    order = harness.released_order(shop)
    with _explained() as plans:
        assert main([argument.format(shop=shop, order=order["order_id"]) for argument in command]) == 0
    assert _read_as_a_whole(plans) == []


def test_the_exporter_reads_no_big_table_as_a_whole(harness: Harness) -> None:
    with _explained() as plans, harness.engine.connect() as connection:
        read_gauges(connection)
        read_backlogs(connection)
        connection.execute(text("SET enable_seqscan = on"))
    assert _read_as_a_whole(plans) == []


def test_overdue_scan_and_exporter_read_no_holds_before_they_are_due(harness: Harness) -> None:
    """
    The index condition must include the release time, because a scan of the whole index would also
    grow with the ledger.
    """
    with _explained() as plans:
        sweep(harness.transactions, grace_seconds=60, queue_depth=lambda _queue: 0, is_full=True)
        with harness.engine.connect() as connection:
            read_gauges(connection)
            read_backlogs(connection)
    harness.engine.dispose()
    due = [plan for plan in plans if "h.release_at < " in plan]
    assert len(due) == 4
    assert [plan for plan in due if not re.search(r"Index Cond: .*\(release_at < ", plan)] == []


def test_search_for_open_work_reads_no_big_table_as_a_whole(harness: Harness) -> None:
    with _explained() as plans, harness.engine.connect() as connection:
        find_open_work(connection, [job.needs for job in JOBS])
    harness.engine.dispose()
    assert _read_as_a_whole(plans) == []


def test_the_overdue_scan_looks_clawbacks_up_by_their_order(engine: Engine) -> None:
    """On a large database PostgreSQL could choose a merge join, which would read every clawback."""
    with _explained() as plans, engine.connect() as connection:
        connection.execute(text("SET LOCAL enable_nestloop = off"))
        count_released_without_credit(connection, older_than_seconds=0, limit=1)
    assert re.search(r"claims_\w+_idx .*\n *Index Cond: \(+shop_id = h", plans[-1]), plans[-1]


def test_a_search_for_open_reversals_reads_none_that_are_booked(engine: Engine) -> None:
    """The search must stay cheap, because it runs whenever a hold is released."""
    history = text("""
        INSERT INTO bank_debits (debit_id, bank_id, statement_line, content_hash, bank_reference, reason,
                                 amount_minor, currency, booked_at, received_at, credit_id, kind, booked_as)
        SELECT gen_random_uuid(), 'sim', n, '', '', '', 1, 'EUR', now(), now(),
               CASE WHEN n % 10 = 0 THEN gen_random_uuid() END,
               CASE WHEN n % 10 = 0 OR n % 100 = 1 THEN 'reversal' ELSE 'transfer' END,
               CASE WHEN n % 100 = 1 THEN 'settlement' WHEN n % 10 <> 0 THEN 'transfer' END
        FROM generate_series(1, 5000) AS n
    """)
    with engine.connect() as connection:
        connection.execute(text("SET LOCAL session_replication_role = replica"))
        connection.execute(history)
        connection.execute(text("ANALYZE bank_debits"))
        search = text(f"EXPLAIN ANALYZE SELECT FROM bank_debits AS d WHERE {is_open_reversal_sql('d')}")
        plan = "\n".join(connection.scalars(search))
    assert "Rows Removed" not in plan, plan
