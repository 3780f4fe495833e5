"""When the database's clock jumps, no hold is released early and nothing waits longer than necessary."""

import re
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest
from sqlalchemy import Engine

from holdfast.monitoring.gauges import read_gauges
from infra.messaging.outbox import MAX_BACK_OFF_SECONDS, bring_near, lease_commands, lease_events
from infra.observability.metrics import HOLDS_AWAITING_CLOCK
from tests.integration.workers.payout.withdrawals.withdrawal_support import (
    ACCEPTED,
    COOLING_OFF,
    NEW_PASSWORD,
    a_cooling_withdrawal,
    let_time_pass,
    withdrawal_answers,
)
from tests.workflow_support.events import bank_credited, credit_data, order_data, order_paid
from tests.workflow_support.harness import Harness, database_engine
from tests.workflow_support.stepped_clock import SteppedClock, stepped_clock
from workers.escrow.holds import handlers
from workers.messages import ReleaseHold
from workers.relay.reconciler import sweep
from workers.relay.store import find_overdue_holds

HOUR = 3_600


@pytest.fixture(scope="module")
def installed_clock(database_url: str) -> Iterator[SteppedClock]:
    with stepped_clock(database_url) as installed_clock:
        yield installed_clock


@pytest.fixture(scope="module")
def engine(database_url: str, installed_clock: SteppedClock) -> Iterator[Engine]:
    """Connect after the stepped clock is installed."""
    assert installed_clock
    with database_engine(database_url) as engine:
        yield engine


@pytest.fixture
def clock(installed_clock: SteppedClock) -> SteppedClock:
    """Set to the present and frozen until a test steps it, so that one statement sees one time."""
    installed_clock.set(datetime.now(UTC))
    return installed_clock


@pytest.fixture
def harness(engine: Engine, clock: SteppedClock) -> Iterator[Harness]:
    """Use the workers' tolerance for clock offsets."""
    assert clock
    harness = Harness(engine, clock_max_offset_seconds=30)
    yield harness
    harness.close()


def a_hold_that_is_due_in_half_an_hour(harness: Harness) -> Any:
    shop = harness.a_shop()
    order = order_data()
    harness.send_orders(order_paid(shop, order))
    harness.send_bank_events(bank_credited(credit_data(order)))
    harness.pass_protection(shop, order["order_id"], but_for="30 minutes")
    [hold] = harness.execute("SELECT hold_id FROM holds WHERE order_id = :order", order=order["order_id"])
    harness.delayed.clear()
    return hold.hold_id


def move_earlier(harness: Harness, hold_id: Any, by: str) -> None:
    harness.execute(
        "UPDATE holds SET held_at = held_at - CAST(:by AS interval),"
        " release_at = release_at - CAST(:by AS interval) WHERE hold_id = :id",
        id=hold_id,
        by=by,
    )
    harness.execute(
        "UPDATE payments SET funded_at = funded_at - CAST(:by AS interval)"
        " WHERE payment_id = (SELECT payment_id FROM holds WHERE hold_id = :id)",
        id=hold_id,
        by=by,
    )


def fire_release_timer(harness: Harness, hold_id: Any) -> str:
    handlers.release_hold(harness.transactions, [ReleaseHold(hold_ids=(hold_id,))])
    return str(harness.value("SELECT state FROM holds WHERE hold_id = :id", id=hold_id))


def test_hold_is_not_released_early_when_the_database_clock_is_ahead(
    harness: Harness, clock: SteppedClock
) -> None:
    hold_id = a_hold_that_is_due_in_half_an_hour(harness)
    before = HOLDS_AWAITING_CLOCK._value.get()
    clock.step(HOUR)
    assert fire_release_timer(harness, hold_id) == "held"
    [timer] = harness.delayed
    assert (timer.command, timer.delay_ms) == ("release_hold", 60_000), "it rings again"
    assert HOLDS_AWAITING_CLOCK._value.get() == before + 1
    # The test's clock stands still while this machine's goes on.
    assert harness.clock.problem is not None
    assert re.fullmatch(r"this machine's clock is 3[56]\d\d s behind the database's", harness.clock.problem)


def test_hold_is_released_on_time_once_the_clock_is_corrected(harness: Harness, clock: SteppedClock) -> None:
    hold_id = a_hold_that_is_due_in_half_an_hour(harness)
    clock.step(HOUR)
    fire_release_timer(harness, hold_id)
    clock.step(-HOUR)
    harness.delayed.clear()
    assert fire_release_timer(harness, hold_id) == "held"
    [timer] = harness.delayed
    assert timedelta(minutes=29) < timedelta(milliseconds=timer.delay_ms) <= timedelta(minutes=30)
    move_earlier(harness, hold_id, "30 minutes")
    assert fire_release_timer(harness, hold_id) == "released"


def test_hold_due_by_both_clocks_is_released_although_they_disagree(
    harness: Harness, clock: SteppedClock
) -> None:
    hold_id = a_hold_that_is_due_in_half_an_hour(harness)
    move_earlier(harness, hold_id, "1 hour")
    clock.step(HOUR)
    assert fire_release_timer(harness, hold_id) == "released"


def test_cooling_off_does_not_end_early_when_the_database_clock_is_ahead(
    harness: Harness, clock: SteppedClock
) -> None:
    """With the clock two days ahead, a thief who has just taken over an account would be paid at once."""
    # A password change at the very moment of the enrolment would start no cooling-off.
    clock.run()
    platform = harness.platform(harness.a_shop())
    seller, emitted = a_cooling_withdrawal(harness, platform)
    assert withdrawal_answers(emitted) == [COOLING_OFF]
    clock.step(48 * HOUR)
    assert harness.fire_timers("resume_withdrawal") == []
    assert harness.delayed == [], "the sweep finds it when it is due by both clocks"
    late = harness.seller_withdraws(platform.withdraws(seller, 1_000, password=NEW_PASSWORD))
    assert withdrawal_answers(late) == [COOLING_OFF]
    assert (
        sweep(harness.transactions, grace_seconds=0, queue_depth=lambda _: 0)["cooled_off_withdrawals"] == 0
    )
    clock.step(-48 * HOUR)
    let_time_pass(harness, seller)
    assert (
        sweep(harness.transactions, grace_seconds=0, queue_depth=lambda _: 0)["cooled_off_withdrawals"] == 2
    )
    harness.run()
    assert withdrawal_answers(harness.emitted)[-2:] == [ACCEPTED, ACCEPTED]


def test_overdue_scan_finds_a_hold_scheduled_while_the_clock_was_ahead(
    harness: Harness, clock: SteppedClock
) -> None:
    hold_id = a_hold_that_is_due_in_half_an_hour(harness)
    clock.step(HOUR)
    fire_release_timer(harness, hold_id)
    with harness.engine.begin() as connection:
        overdue = find_overdue_holds(connection, grace_seconds=15, limit=10)
    assert hold_id not in overdue, "its alarm will ring again"
    clock.step(-HOUR)
    move_earlier(harness, hold_id, "1 hour")
    with harness.engine.begin() as connection:
        assert hold_id in find_overdue_holds(connection, grace_seconds=15, limit=10)


def test_outbox_rows_written_while_clock_was_ahead_become_due_once_corrected(
    harness: Harness, clock: SteppedClock
) -> None:
    """
    Otherwise rows written while the clock was an hour ahead would wait that hour, and the gauge of
    the oldest row's age would be negative.
    """
    harness.execute("DELETE FROM outbox")
    clock.step(HOUR)
    a_hold_that_is_due_in_half_an_hour(harness)
    clock.step(-HOUR)
    with harness.engine.begin() as connection:
        gauges = {family.name: family.samples for family in read_gauges(connection)}
    assert [sample.value for sample in gauges["holdfast_outbox_oldest_seconds"]] == [0.0]
    waiting = harness.value("SELECT count(*) FROM outbox WHERE published_at IS NULL")
    with harness.engine.begin() as connection:
        assert bring_near(connection, longest_seconds=MAX_BACK_OFF_SECONDS, limit=1_000) == waiting > 0
        leased = lease_commands(connection, limit=1_000, lease_seconds=30, max_bytes=1 << 20)
        leased += lease_events(
            connection, limit=1_000, limit_per_shop=1_000, lease_seconds=30, max_bytes=1 << 20
        )
    assert len(leased) == waiting


def test_outbox_row_at_the_longest_back_off_is_not_brought_forward(
    harness: Harness, clock: SteppedClock
) -> None:
    assert clock
    a_hold_that_is_due_in_half_an_hour(harness)
    harness.execute(
        "UPDATE outbox SET next_attempt_at = clock_timestamp() + make_interval(secs => :most)",
        most=MAX_BACK_OFF_SECONDS,
    )
    with harness.engine.begin() as connection:
        assert bring_near(connection, longest_seconds=MAX_BACK_OFF_SECONDS, limit=1_000) == 0
