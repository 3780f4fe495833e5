"""The exporter's ledger metrics, and its behaviour when it cannot read the database."""

import os
import subprocess
import sys
import time
import urllib.error
import urllib.request
from collections.abc import Iterator
from pathlib import Path

import pytest
from prometheus_client.parser import text_string_to_metric_families
from sqlalchemy import Engine, text

from accounting.journal.postings import roll_up_postings
from holdfast.exporter.todo import TODO_GAUGES, read_todo_gauges
from holdfast.monitoring.gauges import GAUGES, read_gauges
from holdfast.office.todo_list import Overdue, all_kinds
from holdfast.sandbox.ports import choose_ports
from infra.postgres.roles import grant_roles, role_name
from tests.workflow_support.events import bank_credited, credit_data, order_data, order_paid
from tests.workflow_support.harness import Harness
from tests.workflow_support.races import wait_for_autovacuum
from workers.payment.statement_entries.handlers import receive_bank_events

_TIMEOUT_SECONDS = 60.0


def values(engine: Engine, name: str) -> dict[tuple[str, ...], float]:
    with engine.begin() as connection:
        (family,) = [found for found in read_gauges(connection) if found.name == name]
    return {tuple(sample.labels.values()): sample.value for sample in family.samples}


def test_every_gauge_can_be_read(engine: Engine, harness: Harness) -> None:
    with engine.begin() as connection:
        assert {family.name for family in read_gauges(connection)} == {gauge.name for gauge in GAUGES}


def test_imbalance_gauge_shows_a_balance_without_matching_postings(engine: Engine, harness: Harness) -> None:
    """The gauge is normally 0. After a row is changed by hand, it shows the difference."""
    assert set(values(engine, "holdfast_ledger_imbalance_minor").values()) <= {0.0}
    with engine.connect() as connection:
        changing = connection.begin()
        connection.execute(text("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ"))
        connection.execute(
            text("INSERT INTO available_balances (shop_id, seller_id, currency, available_minor)"
                 " VALUES ('nobody', 's', 'CHF', 7)")
        )  # fmt: skip
        (gauge,) = [gauge for gauge in GAUGES if gauge.name == "holdfast_ledger_imbalance_minor"]
        found = {tuple(s.labels.values()): s.value for s in gauge.read(connection).samples}
        changing.rollback()
    assert found[("CHF",)] == 7


def test_a_hold_that_waits_for_its_exposure_limit_is_not_overdue(engine: Engine, harness: Harness) -> None:
    shop = harness.a_shop(funding="announced")
    order = order_data()
    harness.execute(
        "INSERT INTO exposure_bounds (shop_id, currency, bound_minor) VALUES (:s, 'CNY', 0)", s=shop
    )
    harness.send_orders(order_paid(shop, order))
    harness.pass_protection(shop, order["order_id"], but_for="-1 hour")
    assert values(engine, "holdfast_oldest_due_hold_seconds")[()] >= 3_600
    harness.fire_timers()
    assert harness.value("SELECT bool_and(state = 'held') FROM holds WHERE shop_id = :s", s=shop)
    assert values(engine, "holdfast_oldest_due_hold_seconds")[()] == 0
    # The credit is booked, and no escrow worker follows it up.
    receive_bank_events(harness.transactions, [bank_credited(credit_data(order))])
    assert values(engine, "holdfast_oldest_due_hold_seconds")[()] >= 3_600


def test_viewer_role_can_read_every_kind_of_todo_item(engine, harness):
    """
    If this test fails for a new kind of to-do item, grant the `viewer` role the columns that the
    item's query reads, in infra/postgres/roles.py.
    """
    with engine.connect() as connection:
        grant_roles(connection)
        connection.execute(text("INSERT INTO audit_failures VALUES ('any', now() - interval '2 hours')"))
        connection.execute(text(f"SET LOCAL ROLE {role_name('viewer')}"))
        items, oldest, *_by_hand = (
            {sample.labels["kind"]: sample.value for sample in family.samples}
            for family in read_todo_gauges(connection, Overdue(60, 60))
        )
    assert items.keys() == oldest.keys() == all_kinds().keys()
    assert (items["failed_audit"], items["data_loss"], oldest["data_loss"]) == (1, 0, 0)
    assert oldest["failed_audit"] >= 7_200


def test_full_audit_age_is_reset_only_by_a_passing_audit(engine, harness):
    harness.execute("SELECT note_full_audit(0, true)")
    with engine.connect() as connection:
        [gauge] = [gauge for gauge in GAUGES if gauge.name == "holdfast_full_audit_age_seconds"]
        connection.execute(text("SET LOCAL session_replication_role = replica"))
        connection.execute(text("UPDATE operator_actions SET acted_at = acted_at - interval '2 hours'"))
        for ok, hours in ((False, 2), (True, 0)):
            connection.execute(text("SELECT note_full_audit(0, :ok)"), {"ok": ok})
            [sample] = gauge.read(connection).samples
            assert sample.value // 3_600 == hours


def test_shop_is_flagged_only_for_many_unpaid_orders_without_any_credit(engine, harness):
    shop = harness.a_shop()

    def order(*, days_overdue, is_paid=False):
        data = order_data(splits={"s-1": 10, "s-2": 20}, protection_days=3)
        harness.send_orders(order_paid(shop, data))
        if is_paid:
            harness.send_bank_events(bank_credited(credit_data(data)))
        harness.pass_protection(shop, data["order_id"], but_for=f"-{days_overdue} days")
        return values(engine, "holdfast_shops_without_credits")[()]

    assert [order(days_overdue=8) for _ in range(9)] == [0] * 9
    assert [order(days_overdue=1), order(days_overdue=7)] == [0, 1]
    order(days_overdue=6, is_paid=True)
    harness.fire_timers()
    assert values(engine, "holdfast_shops_without_credits")[()] == 0
    assert values(engine, "holdfast_holds_due_without_credit")[()] >= 22


def test_rollup_age_grows_while_a_long_transaction_blocks_it(engine: Engine, harness: Harness) -> None:
    def age_after_rollup() -> float:
        harness.execute("UPDATE seal SET sealed_at = sealed_at - interval '1 hour'")
        wait_for_autovacuum(engine)
        with engine.begin() as connection:
            roll_up_postings(connection)
        return values(engine, "holdfast_seal_age_seconds")[()]

    def horizon() -> int:
        return int(harness.value("SELECT CAST(horizon AS text) FROM seal"))

    with engine.begin() as long_one:
        held_at = int(long_one.execute(text("SELECT CAST(pg_current_xact_id() AS text)")).scalar_one())
        # Other tests' transactions on this server may be older.
        while horizon() < held_at:
            age_after_rollup()
        assert age_after_rollup() >= 3_600
    assert age_after_rollup() < 3_600


@pytest.fixture
def exporter(database_url: str, broker_url: str, tmp_path: Path) -> Iterator[str]:
    port = choose_ports(tmp_path / "ports.json", ["metrics"])["metrics"]
    environment = {
        **os.environ,
        "HOLDFAST_DATABASE_URL": database_url,
        "HOLDFAST_BROKER_URL": broker_url,
        "HOLDFAST_ENCRYPTION_KEY": "A" * 43 + "=",
        "HOLDFAST_METRICS_PORT": str(port),
        "HOLDFAST_EXPORTER_SECONDS": "0.2",
    }
    process = subprocess.Popen([sys.executable, "-m", "holdfast.exporter.worker"], env=environment)
    try:
        yield f"http://127.0.0.1:{port}"
    finally:
        process.terminate()
        assert process.wait(_TIMEOUT_SECONDS) == 0


def ask(url: str) -> tuple[int, str]:
    try:
        with urllib.request.urlopen(url, timeout=10) as answer:  # noqa: S310 - our own, on loopback
            return answer.status, answer.read().decode()
    except urllib.error.HTTPError as error:
        return error.code, error.read().decode()
    except urllib.error.URLError:
        return 0, ""


def wait_for(url: str, status: int) -> str:
    deadline = time.monotonic() + _TIMEOUT_SECONDS
    while (answer := ask(url))[0] != status:
        assert time.monotonic() < deadline, answer
        time.sleep(0.05)
    return answer[1]


def test_exporter_with_stale_data_serves_its_last_metrics_but_is_unready(
    exporter: str, engine: Engine
) -> None:
    wait_for(f"{exporter}/readyz", 200)
    families = {family.name for family in text_string_to_metric_families(ask(f"{exporter}/metrics")[1])}
    assert {*(gauge.name for gauge in GAUGES), *TODO_GAUGES} <= families
    with engine.connect() as locking:
        # Every reading needs this table, so the lock acts as an outage until this transaction ends.
        locking.execute(text("LOCK TABLE seal IN ACCESS EXCLUSIVE MODE"))
        assert "old" in wait_for(f"{exporter}/readyz", 503)
        assert ask(f"{exporter}/livez")[0] == 200
        assert "holdfast_balance_minor" in ask(f"{exporter}/metrics")[1]
    wait_for(f"{exporter}/readyz", 200)
