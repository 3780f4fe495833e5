"""The per-shop limit on money released without a bank credit."""

from typing import Any

import pytest
from prometheus_client import REGISTRY

from holdfast.office.sellers.clawback_commands import AddClawback
from tests.workflow_support.commands import execute
from tests.workflow_support.events import (
    bank_credited,
    bank_debited,
    credit_data,
    debit_data,
    order_data,
    order_paid,
)
from tests.workflow_support.harness import Harness
from tests.workflow_support.races import side_by_side
from workers.escrow.holds.exposure_store import count_released_without_credit, find_exposed
from workers.relay.reconciler import sweep

EXPOSURE_LIMIT = 1_000


@pytest.fixture
def shop(harness: Harness) -> str:
    shop = harness.a_shop(funding="announced", fee_bps=1_000)
    harness.execute(
        "INSERT INTO exposure_bounds (shop_id, currency, bound_minor) VALUES (:shop, 'CNY', :bound)",
        shop=shop,
        bound=EXPOSURE_LIMIT,
    )
    return shop


def due_orders(harness: Harness, shop: str, *amounts: int) -> list[dict[str, Any]]:
    """Book a due order for each amount, with due times in that order."""
    orders = [order_data(splits={f"s-{number}": amount}) for number, amount in enumerate(amounts)]
    for number, order in enumerate(orders):
        harness.send_orders(order_paid(shop, order))
        harness.pass_protection(shop, order["order_id"], but_for=f"-{60 - number} seconds")
    return orders


def released(harness: Harness, shop: str) -> list[int]:
    return [
        row.amount_minor
        for row in harness.execute(
            "SELECT amount_minor FROM holds WHERE shop_id = :s AND state = 'released' ORDER BY release_at",
            s=shop,
        )
    ]


def exposed(harness: Harness, shop: str) -> int:
    with harness.engine.connect() as connection:
        return find_exposed(connection, [shop]).get((shop, "CNY"), 0)


def run_overdue_scan(harness: Harness) -> None:
    sweep(harness.transactions, grace_seconds=15, queue_depth=lambda _queue: 0)
    harness.run()


def test_hold_over_the_unfunded_release_limit_blocks_later_holds_until_funded(
    harness: Harness, shop: str
) -> None:
    first, second, _third = due_orders(harness, shop, 600, 500, 100)
    harness.fire_timers("release_hold")
    assert released(harness, shop) == [600]
    assert exposed(harness, shop) == 600
    run_overdue_scan(harness)
    assert released(harness, shop) == [600], "nothing has freed any room"
    # A hold's own credit releases it despite the limit; a released hold's credit frees headroom.
    harness.send_bank_events(bank_credited(credit_data(second)))
    assert released(harness, shop) == [600, 500]
    assert exposed(harness, shop) == 600
    run_overdue_scan(harness)
    assert released(harness, shop) == [600, 500, 100]
    assert exposed(harness, shop) == 700
    harness.send_bank_events(bank_credited(credit_data(first)))
    assert exposed(harness, shop) == 100


def test_currency_without_limit_allows_no_unfunded_release_if_another_has_one(
    harness: Harness, shop: str
) -> None:
    paid, unpaid = (order_data(splits={"s-1": amount}, currency="USD") for amount in (5, 9_000_000))
    for order in (paid, unpaid):
        harness.send_orders(order_paid(shop, order))
        harness.pass_protection(shop, order["order_id"])
    harness.fire_timers("release_hold")
    run_overdue_scan(harness)
    assert released(harness, shop) == []
    harness.send_bank_events(bank_credited(credit_data(paid)))
    assert released(harness, shop) == [5]
    harness.execute(
        "INSERT INTO exposure_bounds (shop_id, currency, bound_minor) VALUES (:shop, 'USD', 9000000)",
        shop=shop,
    )
    run_overdue_scan(harness)
    assert released(harness, shop) == [5, 9_000_000]


def test_fully_recovered_chargeback_does_not_count_against_the_unfunded_release_limit(
    harness: Harness, shop: str
) -> None:
    [order] = due_orders(harness, shop, 900)
    harness.send_bank_events(bank_credited(credit_data(order)))
    harness.fire_timers("release_hold")
    assert released(harness, shop) == [900]
    assert exposed(harness, shop) == 0
    harness.send_bank_events(bank_debited(debit_data(order)))
    assert exposed(harness, shop) == 0, "all of it was still withdrawable, and is taken back with the fee"
    due_orders(harness, shop, 800)
    harness.fire_timers("release_hold")
    assert released(harness, shop) == [900, 800]


def test_concurrent_releases_cannot_exceed_the_limit_together(harness: Harness, shop: str) -> None:
    due_orders(harness, shop, 600, 600, 600)
    holds = [row.hold_id for row in harness.execute("SELECT hold_id FROM holds WHERE shop_id = :s", s=shop)]
    side_by_side(*[lambda id_=hold_id: harness.release(id_) for hold_id in holds])
    assert released(harness, shop) == [600]
    assert exposed(harness, shop) == 600


def test_clawing_back_an_unfunded_release_removes_it_from_the_alert_count(harness, shop):
    def count():
        with harness.engine.connect() as connection:
            return count_released_without_credit(connection, older_than_seconds=0, limit=1_000)

    [order] = due_orders(harness, shop, 600)
    harness.fire_timers("release_hold")
    before = count()
    execute(
        harness, AddClawback(shop=shop, seller="s-0", amount="5.40 CNY", order=order["order_id"], why="x")
    )
    assert count() == before - 1


def test_time_waiting_for_a_credit_is_not_counted_as_release_lag(harness, shop):
    order = order_data(splits={"s-0": EXPOSURE_LIMIT + 1})
    harness.send_orders(order_paid(shop, order))
    harness.pass_protection(shop, order["order_id"], but_for="-2 days")
    harness.fire_timers("release_hold")
    before = REGISTRY.get_sample_value("holdfast_release_lag_seconds_sum")
    harness.send_bank_events(bank_credited(credit_data(order)))
    assert released(harness, shop) == [EXPOSURE_LIMIT + 1]
    assert REGISTRY.get_sample_value("holdfast_release_lag_seconds_sum") - before < 86_400
