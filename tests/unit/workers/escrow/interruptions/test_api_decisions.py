"""Which API health checks amount to an outage, and from when. Times are seconds after noon."""

from datetime import UTC, datetime, timedelta

import pytest

from workers.escrow.interruptions.api_decisions import ApiCheck, ApiState, evaluate_check

NOON = datetime(2027, 1, 5, 12, tzinfo=UTC)


def at(second):
    return NOON + timedelta(seconds=second)


def success(second, *, took=0):
    return ApiCheck(at(second), at(second + took), None)


def failure(second, *, took=0):
    return ApiCheck(at(second), at(second + took), "status 502")


def evaluate(checks, *, lost_until=None):
    """Return until when the API's state is known, and each outage's end by its start."""
    state = None
    outages = {}
    for check in checks:
        verdict = evaluate_check(state, check, lost_until=lost_until)
        state = verdict.state
        outages |= {outage.started_at: outage.ended_at for outage in verdict.outages}
    return state.decided_until, outages


def test_slow_successful_check_confirms_availability_only_until_its_start():
    assert evaluate([success(0, took=4)]) == (at(0), {})


def test_failure_stays_undecided_while_another_relays_check_may_still_pass():
    assert evaluate([success(0), failure(1), failure(7)]) == (at(0), {})


def test_a_success_within_three_seconds_leaves_no_outage():
    assert evaluate([success(0), failure(1), failure(2), success(2.9)]) == (at(2.9), {})


def test_three_seconds_of_failure_are_an_outage_from_the_last_success():
    assert evaluate([success(0), failure(1), failure(2), success(3)]) == (at(3), {at(0): at(3)})


def test_lasting_failure_is_recorded_after_eight_seconds():
    assert evaluate([success(0), failure(1), failure(8)]) == (at(8), {at(0): at(8)})


def test_api_that_answers_for_one_second_in_nine_is_down_throughout():
    checks = [failure(second) if second % 9 else success(second) for second in range(19)]
    assert evaluate(checks) == (at(18), {at(0): at(9), at(9): at(18)})


@pytest.mark.parametrize("failing_relays", [0, 1])
def test_slow_answers_are_no_outage(failing_relays):
    slow = [success(second, took=4.9) for second in range(0, 60, 6)]
    failed = [failure(second) for second in range(5, 59)] * failing_relays
    checks = sorted([*slow, *failed], key=lambda check: check.ended_at)
    assert evaluate(checks) == (at(54), {})


def test_consecutive_failed_checks_form_one_outage_that_ends_at_the_next_success():
    checks = [success(0), failure(10), failure(11), failure(30), success(31), success(32), failure(33)]
    assert evaluate(checks) == (at(32), {at(0): at(31)})


def test_checks_that_time_out_are_an_outage_too():
    assert evaluate([success(0), failure(1, took=5), failure(7, took=5)]) == (at(12), {at(0): at(12)})


def test_one_relays_failed_checks_are_no_outage_while_another_relays_checks_succeed():
    checks = [check for second in range(30) for check in (success(second), failure(second - 20, took=20))]
    assert evaluate(checks) == (at(29), {})


def test_late_result_of_an_older_check_changes_nothing():
    assert evaluate([success(3), success(0, took=4)]) == (at(3), {})


def test_an_api_that_never_answered_is_down_from_the_first_check():
    assert evaluate([failure(0), failure(10)]) == (at(10), {at(0): at(10)})


@pytest.mark.parametrize("second", [-3_600, 3_600], ids=["long ago", "clock was ahead"])
def test_outage_starts_at_the_first_failure_if_the_last_success_is_dated_an_hour_away(second):
    assert evaluate([success(second), failure(0), failure(10)]) == (at(10), {at(0): at(10)})


def test_outage_restored_from_a_backup_does_not_extend_to_the_present():
    checks = [success(0), failure(10), failure(3_600), failure(3_610)]
    assert evaluate(checks) == (at(3_610), {at(0): at(10), at(3_600): at(3_610)})


def test_outage_after_a_quick_failover_starts_where_the_data_loss_ends():
    checks = [success(0), failure(12), failure(18)]
    assert evaluate(checks, lost_until=at(8)) == (at(18), {at(8): at(18)})


@pytest.mark.parametrize(
    ("next_check", "outage_end"),
    [(success(25), 25), (success(60), 2), (failure(60), 2), (success(1), 2)],
    ids=["relay restarts", "reboot", "reboot without the API", "clock steps back"],
)
def test_short_failure_becomes_an_outage_if_the_checks_are_interrupted(next_check, outage_end):
    _, outages = evaluate([success(0), failure(1), failure(2), next_check])
    assert outages == {at(0): at(outage_end)}


def test_short_failure_restored_from_a_backup_is_no_outage():
    restored = ApiState(checked_at=at(8), decided_until=at(0), problem="status 502")
    assert evaluate_check(restored, success(3_600), lost_until=at(60)).outages == ()
