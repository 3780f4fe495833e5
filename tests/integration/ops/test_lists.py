"""Operators list a shop's orders and sellers: by what they wait for, and page by page."""

import json

import pytest
from sqlalchemy import Engine, text

from infra.books.waiting import find_order_statuses
from ops.cli import main
from ops.store.orders import find_order_ids
from tests.integration.ops.rich_history import history
from tests.workflow_support.desk import ENCRYPTION_KEY, Desk
from tests.workflow_support.events import bank_credited, credit_data, order_data, order_paid

__all__ = ["history"]


def test_no_filter_loses_an_order_that_fits_it(history: Engine) -> None:
    with history.connect() as connection:
        orders = [
            (shop, order)
            for shop, order in connection.execute(text("SELECT shop_id, order_id FROM payments"))
        ]
        statuses = find_order_statuses(connection, orders)
        assert len({(one.state, one.why) for one in statuses.values()}) >= 5
        for (shop, order), one in statuses.items():
            assert order in find_order_ids(
                connection, shop, seller_id=None, state=one.state, why=one.why, after="", limit=len(orders)
            )


def test_orders_and_sellers_are_listed_by_what_is_asked_and_page_by_page(
    desk: Desk, database_url: str, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("HOLDFAST_DATABASE_URL", database_url)
    monkeypatch.setenv("HOLDFAST_ENCRYPTION_KEY", ENCRYPTION_KEY)
    shop = desk.a_shop()
    orders = [order_data(order_id=f"o-{number}", splits={f"s-{number}": 100}) for number in range(5)]
    desk.shop_says(*[order_paid(shop, order) for order in orders])
    desk.bank_says(bank_credited(credit_data(orders[3])))

    def listed(*arguments: str) -> list[str]:
        capsys.readouterr()
        assert main([*arguments, "--json"]) == 0
        return [one.get("order") or one["seller_id"] for one in json.loads(capsys.readouterr().out)]

    assert listed("order", "list", shop) == [f"o-{number}" for number in range(5)]
    assert listed("order", "list", shop, "--waits-for", "period") == ["o-3"]
    assert listed("order", "list", shop, "--state", "released") == []
    assert listed("order", "list", shop, "--seller", "s-2") == ["o-2"]
    assert listed("order", "list", shop, "--limit", "2", "--after", "o-1") == ["o-2", "o-3"]
    assert listed("seller", "list", shop, "--limit", "2", "--after", "s-1") == ["s-2", "s-3"]
    assert listed("seller", "list", shop, "--owing") == []
    assert main(["order", "list", shop, "--limit", "2"]) == 0
    assert "there are more: --after o-1" in capsys.readouterr().out
