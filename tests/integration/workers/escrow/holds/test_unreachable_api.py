"""No hold is released before the relays know whether the API was down when it came due."""

from datetime import UTC, datetime, timedelta
from itertools import count

import pytest

from tests.integration.workers.escrow.disputes.dispute_support import disputed, held_order, state_of
from workers.relay.api_check import ApiWatch, end_check_if_abandoned

pytestmark = pytest.mark.usefixtures("clock")

_MONTHS = count()
# Nothing connects to these: the story answers in place of the API.
ADDRESS = "http://127.0.0.1:1"
OTHER_ADDRESS = "http://127.0.0.1:2"


class Story:
    """An order whose period ends at second 0, and a relay that checks the API when the test says so."""

    def __init__(self, harness, clock):
        self.harness = harness
        self.clock = clock
        self.shop = harness.a_shop()
        self.due_at = datetime.now(UTC).replace(microsecond=0) + timedelta(days=30 * next(_MONTHS) + 10)
        self.problem = None
        clock.set(self.due_at - timedelta(days=3))
        self.order = held_order(harness, self.shop)

    def go_to(self, second):
        self.clock.set(self.due_at + timedelta(seconds=second))

    def find_problem(self):
        return self.problem

    def check(self, *seconds, problem=None, url=ADDRESS):
        self.problem = problem
        self.check_url = url
        for second in seconds:
            self.go_to(second)
            ApiWatch(self.harness.engine, self).check()

    def lose_data(self, *, until_second):
        self.harness.execute(
            "INSERT INTO forgotten (forgotten_id, forgotten_until, server)"
            " VALUES (gen_random_uuid(), :until, '{}')",
            until=self.due_at + timedelta(seconds=until_second),
        )

    def state_at(self, second):
        self.go_to(second)
        self.harness.fire_timers("release_hold")
        return state_of(self.harness, self.order)


@pytest.fixture
def story(harness, clock):
    yield Story(harness, clock)
    harness.execute("DELETE FROM api_check")
    harness.execute("DELETE FROM forgotten")


def test_due_hold_is_released_only_after_the_next_successful_api_check(story):
    story.check(-1)
    assert story.state_at(0) == "held"
    story.check(1)
    assert story.state_at(1) == "released"


def test_short_api_failure_delays_a_release_only_while_it_lasts(story):
    story.check(-1)
    story.check(0, problem="status 502")
    assert story.state_at(0) == "held"
    story.check(1)
    assert story.state_at(1) == "released"


def test_dispute_that_is_retried_after_a_restart_of_eight_seconds_freezes_the_hold(story):
    story.check(-10)
    story.check(*range(-9, -1), problem="status 502")
    story.check(-1, 1)
    assert story.state_at(1) == "held"
    story.go_to(25)
    disputed(story.harness, story.shop, story.order)
    assert story.state_at(1_000) == "frozen"


def test_dispute_freezes_the_hold_although_the_api_answers_for_one_second_in_nine(story):
    for second in range(-18, 18, 9):
        story.check(second)
        assert story.state_at(second) == "held"
        story.check(second + 1, second + 8, problem="status 502")
    story.check(18)
    disputed(story.harness, story.shop, story.order)
    assert story.state_at(1_000) == "frozen"


def test_dispute_retried_just_after_an_api_outage_still_freezes_the_hold(story):
    story.check(-20)
    for second in range(-19, 100, 7):
        story.check(second, problem="status 502")
        assert story.state_at(second) == "held"
    story.check(100)
    assert story.state_at(125) == "held"
    disputed(story.harness, story.shop, story.order)
    assert story.state_at(1_000) == "frozen"


def test_releases_are_delayed_by_the_duration_of_the_api_outage(story):
    story.check(-20)
    story.check(*range(-19, 100, 20), problem="status 502")
    story.check(100, 219)
    assert story.state_at(219) == "held"
    story.check(221)
    assert story.state_at(221) == "released"


def test_hold_that_was_due_before_the_api_failed_is_released(story):
    story.check(1)
    story.check(2, problem="status 502")
    assert story.state_at(2) == "released"


def test_api_check_dated_in_the_future_does_not_allow_a_release(story):
    story.check(3_600)
    assert story.state_at(0) == "held"
    story.check(1)
    assert story.state_at(1) == "released"


def test_releases_resume_once_no_relay_checks_the_api(story):
    story.check(-1)
    story.go_to(20)
    end_check_if_abandoned(story.harness.engine, is_switched_off=True)
    assert story.state_at(20) == "held"
    story.go_to(30)
    end_check_if_abandoned(story.harness.engine, is_switched_off=True)
    assert story.state_at(30) == "released"


def test_address_that_has_never_passed_delays_no_release(story):
    story.check(-20, -5, 1, problem="status 404")
    assert story.state_at(1) == "released"


def test_address_delays_releases_from_its_first_pass(story):
    story.check(-40, -25, problem="status 502")
    story.check(-20)
    story.check(-19, 1, problem="status 502")
    assert story.state_at(1) == "held"


def test_passed_address_is_remembered_while_the_check_is_off(story):
    story.check(-3_600)
    story.go_to(-1_800)
    end_check_if_abandoned(story.harness.engine, is_switched_off=True)
    story.check(-5, 1, problem="status 502")
    assert story.state_at(1) == "held"
    disputed(story.harness, story.shop, story.order)
    assert story.state_at(1_000) == "frozen"


def test_mistyped_new_address_stops_no_release(story):
    story.check(-5)
    story.check(-4, 10, 26, problem="status 404", url=OTHER_ADDRESS)
    assert story.state_at(26) == "released"


def test_new_address_does_not_end_an_outage_before_it_passes(story):
    story.check(-20)
    story.check(-19, -5, problem="status 502")
    for second in range(0, 200, 20):
        story.check(second, problem="status 502", url=OTHER_ADDRESS)
        assert story.state_at(second) == "held"


def test_check_of_release_0_12_stays_in_force_if_the_api_is_down_after_the_upgrade(story):
    story.harness.execute(
        "INSERT INTO api_check (checked_at, decided_until) VALUES (:at, :at)",
        at=story.due_at - timedelta(seconds=5),
    )
    for second in range(0, 100, 20):
        story.check(second, problem="status 502")
        assert story.state_at(second) == "held"


def test_hold_due_in_a_period_lost_in_a_restore_is_released_without_an_api_check(story):
    story.check(-60)
    story.lose_data(until_second=1)
    assert story.state_at(600) == "released"


def test_data_loss_dated_in_the_future_does_not_waive_the_api_check(story):
    story.lose_data(until_second=3_600)
    story.check(-1)
    story.check(0, problem="status 502")
    assert story.state_at(0) == "held"
    story.check(1)
    assert story.state_at(1) == "released"
