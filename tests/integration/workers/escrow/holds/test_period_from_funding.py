"""With `--period-starts funding`, the buyer has a whole period from the day on which the money arrives."""

from datetime import timedelta

import pytest
from sqlalchemy.exc import IntegrityError

from accounting.errors import CommandFailed
from holdfast.office.shops.terms.commands import UpdateShop
from holdfast.office.suspense.commands import AssignCredit
from tests.integration.workers.escrow.disputes.dispute_support import (
    SELLER,
    charged_back,
    credited_again,
    disputed,
    held_order,
    only_event,
    resolved,
    state_of,
    types,
)
from tests.integration.workers.escrow.lifecycle_support import (
    a_shop,
    available,
    change_terms,
    clock,
    engine,
    noticed_by,
    now,
    passes,
    release_at,
    timeline,
)
from tests.workflow_support.cards import CardShop, line
from tests.workflow_support.commands import execute
from tests.workflow_support.events import bank_credited, credit_data, order_data, order_delivered, order_paid
from tests.workflow_support.harness import DAY_SECONDS as DAY
from workers.payment.statement_entries.handlers import receive_bank_events
from workers.recovery.replay.store import find_due_holds
from workers.relay.reconciler import sweep

__all__ = ["clock", "engine"]

PERIOD = timedelta(days=3)


@pytest.fixture
def shop(harness):
    return a_shop(harness, period_starts="funding")


def assert_released_after_three_days(harness, clock, shop, amount=10_000):
    passes(harness, clock, 3 * DAY - 1)
    assert available(harness, shop) == 0
    passes(harness, clock, 1)
    assert available(harness, shop) == amount


def credit_and_lose_its_commands(harness, order):
    receive_bank_events(harness.transactions, [bank_credited(credit_data(order))])
    harness.commands.clear()


@pytest.mark.parametrize("days_late", [1, 3, 4, 40])
def test_protection_period_starts_when_the_bank_credit_arrives(harness, clock, shop, days_late):
    order = held_order(harness, shop, funded=False)
    held = only_event(harness.emitted, "order.held")
    assert release_at(held) == now(harness) + PERIOD
    assert "at the earliest" in timeline(harness, shop, order)[f"due for {SELLER}"]
    assert passes(harness, clock, days_late * DAY) == []
    scheduled = only_event(credited_again(harness, order), "hold.scheduled")
    assert release_at(scheduled) == now(harness) + PERIOD
    assert scheduled.data["event_id"] == str(scheduled.event_id)
    assert_released_after_three_days(harness, clock, shop)
    assert {f"protection period started for {SELLER}", "emitted hold.scheduled"} <= set(
        timeline(harness, shop, order)
    )


def test_dispute_within_the_period_after_a_late_bank_credit_freezes_the_hold(harness, clock, shop):
    order = held_order(harness, shop, funded=False)
    passes(harness, clock, 4 * DAY)
    credited_again(harness, order)
    passes(harness, clock, 3 * DAY - 1)
    disputed(harness, shop, order)
    passes(harness, clock, DAY)
    assert state_of(harness, order) == "frozen"
    assert available(harness, shop) == 0


def test_a_credit_before_its_order_does_not_shorten_the_period(harness, clock, shop):
    order = order_data()
    harness.send_bank_events(bank_credited(credit_data(order)))
    clock.step(2 * DAY)
    assert "hold.scheduled" not in types(harness.send_orders(order_paid(shop, order)))
    assert_released_after_three_days(harness, clock, shop)


def test_an_assigned_credit_starts_the_period(harness, clock, shop):
    order = held_order(harness, shop, funded=False)
    credit = credit_data(order) | {"bank_reference": "illegible"}
    harness.send_bank_events(event := bank_credited(credit))
    passes(harness, clock, 5 * DAY)
    execute(
        harness,
        AssignCredit(
            bank=event.sender_id,
            line=credit["statement_line"],
            shop=shop,
            order=order["order_id"],
            why="a slip",
        ),
    )
    harness.run()
    assert release_at(only_event(harness.emitted, "hold.scheduled")) == now(harness) + PERIOD
    assert_released_after_three_days(harness, clock, shop)


def test_a_new_credit_after_a_recall_starts_the_period_again(harness, clock, shop):
    order = held_order(harness, shop, funded=False)
    clock.step(DAY)
    first = only_event(credited_again(harness, order), "hold.scheduled")
    clock.step(2 * DAY)
    charged_back(harness, order)
    assert passes(harness, clock, 2 * DAY) == []
    second = only_event(credited_again(harness, order), "hold.scheduled")
    assert second.event_id != first.event_id
    assert_released_after_three_days(harness, clock, shop)
    assert noticed_by(harness, "SELECT 1") == set()
    # As if the period had run from the first credit.
    early = """
        WITH h AS (
            UPDATE holds SET period_started_at = period_started_at - interval '4 days',
                   release_at = release_at - interval '4 days', released_at = released_at - interval '2 days'
            WHERE shop_id = :shop RETURNING *)
        UPDATE postings SET booked_at = h.released_at FROM h WHERE cause_id = h.hold_id AND kind = 'released'
    """
    assert {"no_hold_released_early", "events_have_their_rows"} <= noticed_by(harness, early, shop=shop)


def test_credit_also_starts_the_period_of_a_frozen_hold(harness, clock, shop):
    order = held_order(harness, shop, funded=False)
    dispute_id = disputed(harness, shop, order)
    passes(harness, clock, 4 * DAY)
    assert "hold.scheduled" in types(credited_again(harness, order))
    assert "hold.released" not in types(resolved(harness, shop, dispute_id))
    assert_released_after_three_days(harness, clock, shop)


def test_a_delivery_before_the_credit_does_not_start_the_period(harness, clock, shop):
    order = held_order(harness, shop, funded=False)
    harness.send_buyer_requests(order_delivered(shop, order))
    clock.step(DAY)
    credited_again(harness, order)
    assert_released_after_three_days(harness, clock, shop)
    assert noticed_by(harness, "SELECT 1") == set()


def test_hold_funded_after_due_date_is_not_releasable_until_new_period_ends(harness, clock, shop):
    order = held_order(harness, shop, funded=False)
    passes(harness, clock, 4 * DAY)
    credit_and_lose_its_commands(harness, order)
    for change in (
        "state = 'released', released_at = clock_timestamp()",
        "state = 'released', released_at = clock_timestamp(), period_started_at = held_at",
    ):
        with pytest.raises(IntegrityError):
            harness.execute(f"UPDATE holds SET {change} WHERE shop_id = :shop", shop=shop)
    released = "UPDATE holds SET state = 'released', released_at = clock_timestamp() WHERE shop_id = :shop"
    assert "no_hold_released_early" in noticed_by(harness, released, shop=shop)
    other_terms = "UPDATE holds SET starts_at_funding = NULL WHERE shop_id = :shop"
    assert noticed_by(harness, other_terms, shop=shop) == {"fees_are_of_the_terms"}
    sweep(harness.transactions, grace_seconds=0, queue_depth=lambda _queue: 0)
    harness.run()
    assert_released_after_three_days(harness, clock, shop)


def test_sql_update_can_neither_change_nor_clear_the_period_start(harness, clock, shop):
    order = held_order(harness, shop, funded=False)
    clock.step(DAY)
    scheduled = only_event(credited_again(harness, order), "hold.scheduled")
    for start in ("NULL", "held_at", "held_at + interval '9 days'"):
        change = f"UPDATE holds SET period_started_at = {start} WHERE shop_id = :shop RETURNING release_at"
        assert harness.execute(change, shop=shop)[0].release_at == release_at(scheduled)


def test_repeated_command_emits_hold_scheduled_once(harness, clock, shop):
    order = held_order(harness, shop, funded=False)
    clock.step(DAY)
    scheduled = only_event(credited_again(harness, order), "hold.scheduled")
    harness.release(scheduled.data["hold_id"])
    assert only_event(harness.emitted, "hold.scheduled") == scheduled


def test_replay_does_not_release_newly_funded_hold_on_original_due_date(harness, clock, shop):
    """
    The bank credit arrives after the original due date, and the command that should restart the
    protection period is lost.
    """
    order = held_order(harness, shop, funded=False)
    passes(harness, clock, 4 * DAY)
    credit_and_lose_its_commands(harness, order)
    harness.execute(
        "INSERT INTO replays (since, reached_at, asked_by, why) VALUES (:now, :now, 'ada', 'restore')",
        now=now(harness),
    )

    def awaited_by_replay():
        with harness.engine.connect() as connection:
            return find_due_holds(connection, orders=[(shop, order["order_id"])])

    try:
        harness.release(*awaited_by_replay())
        assert awaited_by_replay() == []
        assert state_of(harness, order) == "held"
    finally:
        harness.execute("DELETE FROM replays")
    assert_released_after_three_days(harness, clock, shop)


def test_card_orders_period_starts_without_waiting_for_funding(harness, clock):
    cards = CardShop(harness)
    change_terms(harness, cards.id, period_starts="funding")
    clock.step(3_600)
    order = cards.order()
    passes(harness, clock, 4 * DAY)
    cards.settle(line("payment", order))
    assert state_of(harness, order) == "released"
    assert noticed_by(harness, "SELECT 1") == set()


def test_changing_the_shops_period_start_setting_does_not_affect_existing_holds(harness, clock):
    shop = a_shop(harness)
    before = held_order(harness, shop, funded=False)
    clock.step(3_600)
    change_terms(harness, shop, period_starts="funding")
    clock.step(3_600)
    after = held_order(harness, shop, funded=False)
    clock.step(3_600)
    change_terms(harness, shop, period_starts="payment")
    passes(harness, clock, 4 * DAY)
    assert "hold.released" in types(credited_again(harness, before))
    assert "hold.released" not in types(credited_again(harness, after))
    assert noticed_by(harness, "SELECT 1") == set()


def test_period_start_at_funding_cannot_be_combined_with_announced_funding(harness, shop):
    for command in (
        UpdateShop(shop=shop, funding="announced"),
        UpdateShop(shop=a_shop(harness, funding="announced"), period_starts="funding"),
    ):
        with pytest.raises(CommandFailed, match="--funding announced releases without one"):
            execute(harness, command)
