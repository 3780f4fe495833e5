"""The protection period: a hold is never released early, and is released automatically, once."""

from collections.abc import Iterator
from contextlib import contextmanager
from datetime import datetime, timedelta
from typing import Any

import pytest
from sqlalchemy.exc import IntegrityError

from tests.workflow_support.books import balance
from tests.workflow_support.events import bank_credited, credit_data, order_data, order_paid
from tests.workflow_support.harness import DAY_SECONDS, Harness
from tests.workflow_support.races import met_at_a_lock, side_by_side
from workers.messages import HoldFunds


def a_held_order(harness: Harness, shop: str, *, funded: bool = True, **order: Any) -> dict[str, Any]:
    data = order_data(**order)
    harness.send_orders(order_paid(shop, data))
    if funded:
        harness.send_bank_events(bank_credited(credit_data(data)))
    harness.emitted.clear()
    return data


def state_of(harness: Harness, shop: str, order: dict[str, Any]) -> str:
    return harness.value(
        "SELECT state FROM holds WHERE (shop_id, order_id) = (:shop, :order)",
        shop=shop,
        order=order["order_id"],
    )


@contextmanager
def sets_one_timer_for_the_end(harness: Harness, shop: str) -> Iterator[None]:
    """Expect a timer for the time that remained of the shop's only hold at some moment within the block."""
    remaining_ms = (
        "SELECT ceil(extract(epoch FROM release_at - clock_timestamp()) * 1000) FROM holds WHERE shop_id = :s"
    )
    at_most = harness.value(remaining_ms, s=shop)
    yield
    [timer] = [row for row in harness.delayed if row.command == "release_hold"]
    assert 0 < harness.value(remaining_ms, s=shop) <= timer.delay_ms <= at_most


@pytest.mark.parametrize("days", [3, 7])
def test_timer_is_set_for_the_end_of_the_period(harness: Harness, days: int) -> None:
    shop = harness.a_shop()
    order = a_held_order(harness, shop, protection_days=days)
    [timer] = [row for row in harness.delayed if row.command == "release_hold"]
    assert (timer.queue, timer.delay_ms) == ("escrow.release", days * DAY_SECONDS * 1000)
    [hold] = harness.execute(
        "SELECT held_at, release_at FROM holds WHERE order_id = :order", order=order["order_id"]
    )
    assert hold.release_at - hold.held_at == timedelta(days=days)


def test_a_due_hold_becomes_withdrawable(harness: Harness) -> None:
    shop = harness.a_shop()
    order = a_held_order(harness, shop)
    harness.pass_protection(shop, order["order_id"])
    [emitted] = harness.fire_timers("release_hold")
    assert emitted.type == "hold.released"
    assert (emitted.data["seller_id"], emitted.data["amount"], emitted.data["fee"]) == ("s-1", 10_000, 0)
    assert balance(harness.engine, shop, "s-1") == {"available": 10_000, "received": -10_000}


def test_early_timer_moves_nothing_and_is_rescheduled_for_the_remainder(harness: Harness) -> None:
    shop = harness.a_shop()
    order = a_held_order(harness, shop)
    harness.pass_protection(shop, order["order_id"], but_for="1 hour")
    with sets_one_timer_for_the_end(harness, shop):
        assert harness.fire_timers("release_hold") == []
    assert state_of(harness, shop, order) == "held"


def test_duplicate_timer_changes_nothing(harness: Harness) -> None:
    shop = harness.a_shop()
    order = a_held_order(harness, shop)
    harness.pass_protection(shop, order["order_id"])
    timers = [row for row in harness.delayed if row.command == "release_hold"]
    harness.fire_timers("release_hold")
    emitted = len(harness.emitted)
    harness.handle(*timers, *timers)
    assert len(harness.emitted) == emitted
    assert balance(harness.engine, shop, "s-1")["available"] == 10_000


def test_late_timer_still_releases(harness: Harness) -> None:
    shop = harness.a_shop()
    order = a_held_order(harness, shop)
    harness.pass_protection(shop, order["order_id"], but_for="-30 days")
    assert [emitted.type for emitted in harness.fire_timers("release_hold")] == ["hold.released"]


def test_the_database_itself_refuses_a_release_one_microsecond_early(harness: Harness) -> None:
    shop = harness.a_shop()
    order = a_held_order(harness, shop)
    with pytest.raises(IntegrityError, match="holds_never_early_check"):
        harness.execute(
            "UPDATE holds SET state = 'released', released_at = release_at - interval '1 microsecond'"
            " WHERE order_id = :order",
            order=order["order_id"],
        )


@pytest.mark.parametrize(
    "change",
    [
        "release_at = release_at - interval '1 second'",
        "protection_days = 2",
        "protection_days = 8",
        "day_seconds = 1",
        "state = 'released'",
    ],
)
def test_the_database_itself_refuses_to_shorten_a_period(harness: Harness, change: str) -> None:
    order = a_held_order(harness, harness.a_shop())
    with pytest.raises(IntegrityError, match="holds_"):
        harness.execute(f"UPDATE holds SET {change} WHERE order_id = :order", order=order["order_id"])


def test_due_unfunded_hold_is_released_when_the_credit_arrives(harness: Harness) -> None:
    shop = harness.a_shop(funding="confirmed")
    order = a_held_order(harness, shop, funded=False)
    harness.pass_protection(shop, order["order_id"])
    assert harness.fire_timers("release_hold") == []
    assert state_of(harness, shop, order) == "held"
    emitted = harness.send_bank_events(bank_credited(credit_data(order)))
    assert [event.type for event in emitted] == ["order.funded", "hold.released"]
    assert balance(harness.engine, shop, "s-1") == {"available": 10_000, "received": -10_000}


def test_announced_funding_needs_no_bank_credit(harness: Harness) -> None:
    shop = harness.a_shop(funding="announced")
    order = a_held_order(harness, shop, funded=False)
    harness.pass_protection(shop, order["order_id"])
    assert [emitted.type for emitted in harness.fire_timers("release_hold")] == ["hold.released"]


@pytest.mark.parametrize(("agreed", "emitted"), [("announced", ["hold.released"]), ("confirmed", [])])
def test_hold_keeps_the_funding_policy_in_force_when_it_was_created(
    harness: Harness, agreed: str, emitted: list[str]
) -> None:
    shop = harness.a_shop(funding=agreed)
    order = a_held_order(harness, shop, funded=False)
    later = {"announced": "confirmed", "confirmed": "announced"}[agreed]
    harness.execute("UPDATE shops SET funding = :later WHERE shop_id = :shop", later=later, shop=shop)
    harness.pass_protection(shop, order["order_id"])
    assert [event.type for event in harness.fire_timers("release_hold")] == emitted


def test_hold_from_an_older_version_uses_its_shops_funding_policy(harness: Harness) -> None:
    shop = harness.a_shop(funding="announced")
    order = a_held_order(harness, shop, funded=False)
    harness.execute("UPDATE holds SET funding = NULL WHERE order_id = :order", order=order["order_id"])
    harness.pass_protection(shop, order["order_id"])
    assert [event.type for event in harness.fire_timers("release_hold")] == ["hold.released"]


@pytest.mark.system
def test_credit_just_before_the_due_time_sets_a_second_timer(harness: Harness) -> None:
    """
    The original timer could fire while the credit is still committing, and so find the order
    unfunded.
    """
    shop = harness.a_shop()
    order = a_held_order(harness, shop, funded=False)
    harness.pass_protection(shop, order["order_id"], but_for="30 seconds")
    harness.delayed.clear()
    with sets_one_timer_for_the_end(harness, shop):
        harness.send_bank_events(bank_credited(credit_data(order)))


def test_repeated_hold_command_creates_no_second_hold(harness: Harness) -> None:
    shop = harness.a_shop()
    a_held_order(harness, shop)
    [row] = harness.execute("SELECT payment_id FROM payments WHERE shop_id = :shop", shop=shop)
    timers = len(harness.delayed)
    with harness.transactions.begin() as work:
        work.command("escrow.hold", HoldFunds(payment_ids=(row.payment_id,)))
    harness.run()
    assert len(harness.delayed) == timers
    assert balance(harness.engine, shop, "s-1") == {"held": 10_000, "received": -10_000}


def test_batch_sets_one_timer_per_protection_period(harness: Harness) -> None:
    shop = harness.a_shop()
    harness.send_orders(*[order_paid(shop, order_data(protection_days=days)) for days in [3, 5, 3, 5, 3]])
    timers = [row for row in harness.delayed if row.command == "release_hold"]
    assert sorted(row.delay_ms // (DAY_SECONDS * 1000) for row in timers) == [3, 5]


def test_concurrent_timers_release_each_hold_once(harness: Harness) -> None:
    shop = harness.a_shop()
    orders = [a_held_order(harness, shop) for _ in range(5)]
    for order in orders:
        harness.pass_protection(shop, order["order_id"])
    timers = [row for row in harness.delayed if row.command == "release_hold"]
    met_at_a_lock(
        harness.engine,
        "SELECT 1 FROM holds WHERE shop_id = :shop FOR UPDATE",
        *[lambda: harness.handle(*timers) for _ in range(4)],
        shop=shop,
    )
    released = [emitted for emitted in harness.emitted if emitted.type == "hold.released"]
    assert len(released) == 5
    assert balance(harness.engine, shop, "s-1") == {"available": 50_000, "received": -50_000}


def test_concurrent_releases_with_sellers_in_opposite_order_do_not_deadlock(harness: Harness) -> None:
    shop = harness.a_shop()
    sellers = [f"s-{n}" for n in range(6)]
    orders = [
        a_held_order(harness, shop, splits=dict.fromkeys(sellers if n % 2 else sellers[::-1], 100))
        for n in range(8)
    ]
    for order in orders:
        harness.pass_protection(shop, order["order_id"])
    timers = [row for row in harness.delayed if row.command == "release_hold"]
    side_by_side(*[lambda row=row: harness.handle(row) for row in timers])
    assert balance(harness.engine, shop, "s-0")["available"] == 800


def test_bank_credit_racing_the_timer_releases_exactly_once(harness: Harness) -> None:
    """Either the timer sees the credit, or the credit requests the release again."""
    for _ in range(5):
        shop = harness.a_shop()
        order = a_held_order(harness, shop, funded=False)
        harness.pass_protection(shop, order["order_id"])
        timers = [row for row in harness.delayed if row.command == "release_hold"]
        harness.delayed.clear()
        side_by_side(
            lambda timers=timers: harness.handle(*timers),
            lambda order=order: harness.send_bank_events(bank_credited(credit_data(order))),
        )
        harness.run()
        assert balance(harness.engine, shop, "s-1") == {"available": 10_000, "received": -10_000}


def test_credit_releases_the_hold_if_the_timer_fires_during_its_commit(harness: Harness) -> None:
    shop = harness.a_shop()
    order = a_held_order(harness, shop, funded=False)
    harness.pass_protection(shop, order["order_id"])
    timers = [row for row in harness.delayed if row.command == "release_hold"]
    [emitted] = met_at_a_lock(
        harness.engine,
        # The credit blocks just before it writes its follow-up commands and commits.
        "LOCK TABLE outbox IN SHARE MODE",
        lambda: harness.send_bank_events(bank_credited(credit_data(order))),
        meanwhile=lambda: harness.handle(*timers),
    )
    assert [event.type for event in emitted] == ["order.funded", "hold.released"]
    assert balance(harness.engine, shop, "s-1") == {"available": 10_000, "received": -10_000}


def test_release_time_comes_from_the_database_clock(harness: Harness) -> None:
    shop = harness.a_shop()
    order = a_held_order(harness, shop)
    harness.pass_protection(shop, order["order_id"])
    before = harness.value("SELECT clock_timestamp()")
    [emitted] = harness.fire_timers("release_hold")
    assert (
        before
        <= datetime.fromisoformat(emitted.data["released_at"])
        <= harness.value("SELECT clock_timestamp()")
    )
