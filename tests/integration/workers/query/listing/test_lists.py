"""Operators list a shop's orders and sellers, filtered by state or waiting reason, and page by page."""

import json
from collections.abc import Iterator
from datetime import UTC, datetime
from typing import Any

import pytest
from sqlalchemy import Engine, text

from holdfast.cli.app import main
from holdfast.office.shops.remaining_store import find_remaining
from infra.postgres.sweep_marks import set_mark
from ledger.waiting import OrderState, Why
from tests.integration.command_support.rich_history import history
from tests.workflow_support.events import bank_credited, credit_data, order_data, order_paid
from tests.workflow_support.harness import ENCRYPTION_KEY, Harness, database_engine
from workers.query.listing.lists import ListFilter
from workers.query.records.orders import ORDERS, ByOrderId
from workers.query.records.status import find_order_statuses

pytestmark = pytest.mark.custom_plans

__all__ = ["history"]

_PAST_ORDERS = 2_000
_READ = text("""
    SELECT sum(pg_stat_get_xact_tuples_returned(oid)) FROM pg_class
    WHERE relname LIKE 'payments%' OR relname LIKE 'holds%'
""")


@pytest.fixture(scope="module")
def long_past(databases: Any, migrated_template: str) -> Iterator[Engine]:
    """A ledger with one shop, whose many orders are all released and were seen by the overdue scan."""
    name = databases.create(template=migrated_template)
    with database_engine(databases.url(name)) as engine:
        harness = Harness(engine)
        shop = harness.a_shop()
        harness.send_orders(*[order_paid(shop) for _ in range(_PAST_ORDERS)])
        harness.close()
        with engine.begin() as connection:
            connection.execute(text("UPDATE holds SET state = 'released', released_at = release_at"))
            set_mark(connection, "payments", datetime.now(UTC))
        with engine.connect().execution_options(isolation_level="AUTOCOMMIT") as connection:
            connection.execute(text("VACUUM (ANALYZE, INDEX_CLEANUP ON) payments, holds"))
        yield engine
    databases.drop(name)


def listed_ids(connection, only):
    return [row.order_id for row in ORDERS.read(connection, only, ByOrderId())]


@pytest.mark.release
def test_every_filter_lists_each_order_that_matches_it(history: Engine) -> None:
    with history.connect() as connection:
        orders = [
            (shop, order)
            for shop, order in connection.execute(text("SELECT shop_id, order_id FROM payments"))
        ]
        statuses = find_order_statuses(connection, orders)
        assert len({(status.state, status.why) for status in statuses.values()}) >= 5
        for (shop, order), order_status in statuses.items():
            for state, why in (
                (order_status.state, order_status.why),
                (order_status.state, None),
                (None, order_status.why),
            ):
                assert order in listed_ids(connection, ListFilter(shop, state=state, why=why))
            for hold in order_status.holds:
                assert order in listed_ids(
                    connection, ListFilter(shop, hold.seller_id, share_state=hold.state)
                )


@pytest.mark.parametrize(
    "wanted",
    [value for value in (*OrderState, *Why) if value not in {OrderState.RELEASED, Why.SELLER_FROZEN}],
)
def test_filter_for_open_orders_reads_no_finished_orders(long_past: Engine, wanted: OrderState | Why) -> None:
    state, why = (wanted, None) if isinstance(wanted, OrderState) else (None, wanted)
    with long_past.connect() as connection:
        shop = connection.scalar(text("SELECT shop_id FROM shops"))
        before = connection.scalar(_READ)
        listed_ids(connection, ListFilter(shop, state=state, why=why))
        assert connection.scalar(_READ) - before < _PAST_ORDERS / 10


def test_finding_a_shops_remaining_balance_reads_no_finished_orders(long_past: Engine) -> None:
    with long_past.connect() as connection:
        shop = connection.scalar(text("SELECT shop_id FROM shops"))
        connection.execute(
            text("""
                UPDATE holds SET state = 'held', released_at = NULL
                WHERE hold_id IN (SELECT hold_id FROM holds LIMIT 40)
            """)
        )
        connection.execute(text("UPDATE payments SET funded_at = received_at"))
        connection.execute(text("ANALYZE holds, payments"))
        before = connection.scalar(_READ)
        assert [row["what"] for row in find_remaining(connection, shop)] == ["held"]
        assert connection.scalar(_READ) - before < _PAST_ORDERS / 10


def test_order_and_seller_lists_are_filtered_and_paginated(
    harness: Harness, database_url: str, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("HOLDFAST_DATABASE_URL", database_url)
    monkeypatch.setenv("HOLDFAST_ENCRYPTION_KEY", ENCRYPTION_KEY)
    monkeypatch.setattr("workers.query.records.orders._BATCH", 2)
    shop = harness.a_shop()
    orders = [order_data(order_id=f"o-{number}", splits={f"s-{number}": 100}) for number in range(5)]
    harness.send_orders(*[order_paid(shop, order) for order in orders])
    harness.send_bank_events(bank_credited(credit_data(orders[3])))

    def listed(*arguments: str) -> list[str]:
        capsys.readouterr()
        assert main([*arguments, "--json"]) == 0
        return [row.get("order") or row["seller_id"] for row in json.loads(capsys.readouterr().out)]

    assert listed("order", "list", shop) == [f"o-{number}" for number in range(5)]
    assert listed("order", "list", shop, "--waits-for", "period") == ["o-3"]
    assert listed("order", "list", shop, "--state", "released") == []
    assert listed("order", "list", shop, "--seller", "s-2") == ["o-2"]
    assert listed("order", "list", shop, "--seller", "s-2", "--share-state", "held") == ["o-2"]
    assert listed("order", "list", shop, "--share-state", "released") == []
    assert listed("order", "list", shop, "--limit", "2", "--after", "o-1") == ["o-2", "o-3"]
    assert listed("seller", "list", shop, "--limit", "2", "--after", "s-1") == ["s-2", "s-3"]
    assert listed("seller", "list", shop, "--owing") == []
    assert main(["order", "list", shop, "--limit", "2"]) == 0
    assert "there are more: --after o-1" in capsys.readouterr().out
