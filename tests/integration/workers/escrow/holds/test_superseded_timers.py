"""Funding supersedes a hold's first timer. Each timer is delivered here when its delay ends."""

from datetime import timedelta

import pytest

from holdfast.office.orders.release_commands import PauseReleases, ResumeReleases
from tests.integration.workers.escrow.disputes.dispute_support import (
    charged_back,
    credited_again,
    disputed,
    held_order,
    resolved,
)
from tests.integration.workers.escrow.lifecycle_support import a_shop, available, clock, engine, now
from tests.workflow_support import harness as harness_module
from tests.workflow_support.commands import execute
from tests.workflow_support.events import bank_credited, credit_data, order_delivered
from tests.workflow_support.harness import Harness
from workers.escrow.interruptions.store import record_outage
from workers.payment.statement_entries.handlers import receive_bank_events
from workers.relay.reconciler import sweep

__all__ = ["clock", "engine"]

HOUR = 3_600
DAY = 86_400


class Story:
    """One unfunded order of 100.00 with three days of protection. Times are seconds since it was held."""

    def __init__(self, harness, clock, **terms):
        self.harness = harness
        self.clock = clock
        self.shop = a_shop(harness, **({"period_starts": "funding"} | terms))
        self.began = now(harness)
        self.seconds = 0
        self.waiting = []
        self.timers = 0
        self.order = held_order(harness, self.shop, funded=False)

    def go_to(self, seconds):
        """Let time pass and deliver the timers; the overdue scan does not run."""
        while True:
            new = [row for row in self.harness.delayed if row.command == "release_hold"]
            self.harness.delayed.clear()
            self.timers += len(new)
            self.waiting += [(self.seconds + row.delay_ms / 1000, row) for row in new]
            self.waiting.sort(key=lambda timer: timer[0])
            is_due = self.waiting and self.waiting[0][0] <= seconds
            until, row = self.waiting.pop(0) if is_due else (seconds, None)
            self.clock.step(until - self.seconds)
            self.seconds = until
            if row is None:
                return
            self.harness.handle(row)
            self.harness.run()

    def fund_at(self, seconds):
        self.go_to(seconds)
        credited_again(self.harness, self.order)
        self.go_to(seconds)

    def available_at(self, seconds):
        self.go_to(seconds)
        return available(self.harness, self.shop)

    def assert_released_at(self, seconds):
        assert self.available_at(seconds - 1) == 0
        assert self.available_at(seconds) == 10_000

    def hold(self, columns):
        [row] = self.harness.execute(f"SELECT {columns} FROM holds WHERE shop_id = :shop", shop=self.shop)
        return row


@pytest.fixture
def harness(engine, monkeypatch):
    """With the workers' tolerance for clocks; this machine's is `ahead_seconds` ahead of the database's."""
    harness = Harness(engine, clock_max_offset_seconds=30)
    harness.ahead_seconds = 0
    monkeypatch.setattr(
        harness.clock, "_machine_time", lambda: now(harness).timestamp() + harness.ahead_seconds
    )
    yield harness
    harness.close()


@pytest.fixture
def story(harness, clock):
    return Story(harness, clock)


def test_hold_funded_after_its_order_costs_two_timers_and_two_updates(story, harness):
    harness.execute(f"""
        CREATE SEQUENCE stepped.updates;
        CREATE FUNCTION stepped.count_update() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER
            AS 'BEGIN PERFORM nextval(''stepped.updates''); RETURN NULL; END';
        CREATE TRIGGER counted AFTER UPDATE ON holds FOR EACH ROW WHEN (new.shop_id = '{story.shop}')
            EXECUTE FUNCTION stepped.count_update()
    """)
    story.fund_at(DAY)
    story.assert_released_at(4 * DAY)
    assert story.timers == 2
    assert harness.value("SELECT last_value FROM stepped.updates") == 2


def test_a_superseded_timer_neither_locks_nor_writes(story):
    story.fund_at(DAY)
    # A lock changes `xmax`, and an update all three.
    version = "CAST((ctid, xmin, xmax) AS text)"
    before = story.hold(version)
    story.go_to(3 * DAY)
    assert story.hold(version) == before
    assert len(story.waiting) == 1


@pytest.mark.parametrize("funded", [0, 30, 31, 3 * DAY - 1, 3 * DAY, 40 * DAY])
def test_hold_is_released_one_protection_period_after_funding_however_late_the_funding(story, funded):
    story.fund_at(funded)
    story.assert_released_at(funded + 3 * DAY)


@pytest.mark.parametrize("command_is_lost", [False, True])
def test_first_timer_starts_the_period_if_the_funding_command_is_late(story, harness, command_is_lost):
    story.go_to(3 * DAY - 1)
    receive_bank_events(harness.transactions, [bank_credited(credit_data(story.order))])
    late, harness.commands = harness.commands, []
    story.go_to(3 * DAY)
    if not command_is_lost:
        harness.handle(*[row for row in late if row.command == "release_hold"])
    story.assert_released_at(6 * DAY - 1)


@pytest.mark.parametrize("again", [2 * DAY, 3.5 * DAY, 5 * DAY])
def test_new_credit_after_a_recall_restarts_the_period(story, harness, again):
    story.fund_at(DAY)
    charged_back(harness, story.order)
    story.fund_at(again)
    assert story.hold("release_at").release_at == story.began + timedelta(seconds=again + 3 * DAY)
    story.assert_released_at(again + 3 * DAY)


def test_timer_restarts_the_period_if_the_new_credits_command_was_lost(story, harness):
    story.fund_at(DAY)
    charged_back(harness, story.order)
    story.go_to(2 * DAY)
    receive_bank_events(harness.transactions, [bank_credited(credit_data(story.order))])
    harness.commands.clear()
    story.go_to(3 * DAY)
    assert story.hold("release_at").release_at == story.began + timedelta(days=5)
    story.assert_released_at(5 * DAY)


@pytest.mark.parametrize(("resolved_at", "released_at"), [(2, 4), (3.5, 4), (5, 5)])
def test_a_disputed_hold_is_released_after_its_period_and_its_resolution(
    story, harness, resolved_at, released_at
):
    story.fund_at(DAY)
    dispute_id = disputed(harness, story.shop, story.order)
    assert story.available_at(resolved_at * DAY) == 0
    resolved(harness, story.shop, dispute_id)
    assert story.available_at(released_at * DAY) == 10_000
    assert story.hold("released_at").released_at == story.began + timedelta(days=released_at)


def test_timer_is_rescheduled_after_an_outage(story, harness):
    story.fund_at(DAY)
    with harness.engine.begin() as connection:
        record_outage(connection, *(story.began + timedelta(hours=hours) for hours in (70, 95)))
    story.assert_released_at(119 * HOUR)


@pytest.mark.parametrize(("resumed", "released"), [(73, 96), (90, 110), (100, 124)])
def test_hold_due_during_pause_is_released_when_the_pauses_delay_ends(story, harness, resumed, released):
    story.fund_at(DAY)
    story.go_to(70 * HOUR)
    execute(harness, PauseReleases(shop=story.shop, why="a test"))
    story.go_to(resumed * HOUR)
    execute(harness, ResumeReleases(shop=story.shop, why="a test"))
    story.assert_released_at(released * HOUR)


def test_hold_coming_due_during_a_replay_is_released_after_the_replay(story, harness):
    story.fund_at(DAY)
    harness.execute(
        "INSERT INTO replays (since, reached_at, asked_by, why) VALUES (:now, :now, 'ada', 'restore')",
        now=now(harness),
    )
    try:
        assert story.available_at(4 * DAY + 45) == 0
    finally:
        harness.execute("DELETE FROM replays")
    story.assert_released_at(4 * DAY + 60)


@pytest.mark.parametrize(("delivered", "released"), [(1, 4), (31, 34), (None, 63)])
def test_timers_are_renewed_throughout_a_long_wait_for_delivery(harness, clock, delivered, released):
    story = Story(harness, clock, period_starts="delivery", delivery_days=60, release_undelivered=True)
    story.fund_at(HOUR)
    if delivered:
        story.go_to(delivered * DAY)
        harness.send_buyer_requests(order_delivered(story.shop, story.order))
    story.assert_released_at(released * DAY)


def test_timers_are_renewed_for_a_period_beyond_the_longest_delay(harness, clock, monkeypatch):
    monkeypatch.setattr(harness_module, "DAY_SECONDS", 11 * DAY)
    story = Story(harness, clock)
    story.fund_at(DAY)
    story.assert_released_at(34 * DAY)


@pytest.mark.parametrize(("set_back", "ahead"), [(1, 0), (30, -30), (HOUR, HOUR)])
def test_hold_is_released_when_due_by_database_clock_despite_early_timer(story, harness, set_back, ahead):
    story.fund_at(DAY)
    story.go_to(3 * DAY)
    story.clock.step(-set_back)
    harness.ahead_seconds = ahead
    story.assert_released_at(4 * DAY + set_back)


def test_the_overdue_scan_replaces_a_lost_second_timer(story, harness):
    def available_after_scan_at(seconds):
        story.go_to(seconds)
        sweep(harness.transactions, grace_seconds=15, queue_depth=lambda _queue: 0)
        harness.run()
        return available(harness, story.shop)

    story.fund_at(DAY)
    story.waiting.pop()
    assert [available_after_scan_at(seconds) for seconds in (3 * DAY + 16, 4 * DAY - 1)] == [0, 0]
    assert available_after_scan_at(4 * DAY + 16) == 10_000
