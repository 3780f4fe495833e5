"""When a failed webhook is retried, and what brings its retry forward."""

from datetime import UTC, datetime, timedelta

import pytest

from tests.workflow_support.child_processes import wait_until

pytestmark = pytest.mark.usefixtures("process")

WITHIN_A_MINUTE = "ended_at IS NULL AND next_attempt_at <= now() + interval '1 minute'"
IN_AN_HOUR = "next_attempt_at = now() + interval '1 hour'"


def change_waiting(shop, assignments):
    """Change the undelivered events under the shop's lock, as the sender does."""
    shop.harness.execute(
        f"""
        WITH locked AS (SELECT shop_id FROM webhook_states WHERE shop_id = :shop FOR UPDATE)
        UPDATE webhook_deliveries SET {assignments}
        WHERE shop_id = (SELECT shop_id FROM locked) AND ended_at IS NULL
        """,
        shop=shop.id,
    )


def fail_once(shop):
    """Emit an event that the endpoint answers with 502, and wait until that is recorded."""
    [failing] = shop.store()
    shop.receiver.answer = lambda event: 502 if event["id"] == failing else 204
    shop.publish({"id": failing})
    wait_until(lambda: shop.count("attempts > 0") == 1, what="it has failed")


def retry_now(shop, assignments):
    change_waiting(shop, f"{assignments}, attempts = 100, next_attempt_at = now()")
    wait_until(lambda: shop.count("attempts > 100") == 1, what="the retry has failed")


def read_probe_time(shop):
    return shop.harness.value("SELECT probe_at FROM webhook_states WHERE shop_id = :id", id=shop.id)


def test_time_in_a_backlog_does_not_lengthen_the_retry_delay(a_shop):
    shop = a_shop().connect()
    fail_once(shop)
    retry_now(shop, "queued_at = now() - interval '1 day'")
    assert shop.count(WITHIN_A_MINUTE) == 1


@pytest.mark.parametrize("first_failed_at", ["NULL", "now() - interval '9 days'"])
def test_retry_delay_counts_from_queueing_without_a_usable_first_failure_time(a_shop, first_failed_at):
    shop = a_shop().connect()
    fail_once(shop)
    retry_now(shop, f"queued_at = now() - interval '1 hour', first_failed_at = {first_failed_at}")
    assert shop.count("next_attempt_at - now() BETWEEN '19 minutes' AND '25 minutes'") == 1


def test_other_successes_bring_a_retry_forward_at_most_five_times(a_shop):
    shop = a_shop().connect()
    fail_once(shop)
    brought_forward = []
    for _ in range(6):
        change_waiting(shop, IN_AN_HOUR)
        shop.wait_for(shop.emit(), left=1)
        brought_forward.append(shop.count(WITHIN_A_MINUTE))
    assert brought_forward == [1, 1, 1, 1, 1, 0]


@pytest.mark.parametrize(
    ("failure_score", "seconds"),
    [(0, 1_800), (50, 1_800), (56, 59)],
    ids=["breaker closed", "breaker open", "shorter than the breaker's wait"],
)
def test_success_of_an_earlier_request_does_not_shorten_a_retry_after_pause(a_shop, failure_score, seconds):
    shop = a_shop().connect()
    shop.receiver.answer = shop.receiver.hang
    slow = shop.emit()
    wait_until(lambda: shop.receiver.requests, what="it hangs")
    shop.receiver.retry_after = str(seconds)
    shop.receiver.answer = lambda _event: 429
    shop.emit()
    wait_until(lambda: shop.count("attempts > 0") == 1, what="the endpoint has asked for time")
    paused_until = read_probe_time(shop)
    shop.harness.execute(
        "UPDATE webhook_states SET failure_score = :score WHERE shop_id = :shop",
        score=failure_score,
        shop=shop.id,
    )
    shop.receiver.released.set()
    shop.wait_for(slow, left=1)
    other = a_shop().connect()
    other.wait_for(other.emit())
    assert len(shop.receiver.requests) == 2
    assert paused_until - datetime.now(UTC) > timedelta(seconds=seconds - 60)
    assert read_probe_time(shop) == paused_until
    assert shop.count("ended_at IS NULL AND catch_ups_left = 5") == 1
