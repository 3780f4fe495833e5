"""How long releases wait after an outage or a pause; see docs/operate/monitoring.md."""

from datetime import UTC, datetime, timedelta

import pytest

from workers.escrow.interruptions.decisions import OutageDelay, end_of_wait

NOON = datetime(2026, 11, 23, 12, tzinfo=UTC)


@pytest.mark.parametrize(
    ("lasted", "day_seconds", "wait"),
    [
        (timedelta(hours=2), 86_400, timedelta(hours=2)),
        (timedelta(seconds=10), 86_400, timedelta(minutes=1)),
        (timedelta(days=3), 86_400, timedelta(days=1)),
        (timedelta(seconds=10), 2, timedelta(seconds=2)),
    ],
)
def test_release_delay_is_outage_length_clamped_between_a_minute_and_a_day(lasted, day_seconds, wait):
    assert end_of_wait(NOON - lasted, NOON, day_seconds=day_seconds) == NOON + wait


@pytest.mark.parametrize(
    ("seconds", "outages", "expected"), [(900, 4, False), (901, 1, True), (300, 5, True)]
)
def test_a_delay_needs_attention_after_fifteen_minutes_or_five_outages(seconds, outages, expected):
    assert OutageDelay(NOON, seconds, outages).needs_attention is expected


@pytest.mark.parametrize(("outages", "count"), [(1, "1 outage"), (2, "2 outages")])
def test_a_delay_is_described_with_its_length_and_outages(outages, count):
    assert (
        str(OutageDelay(NOON, 90, outages))
        == f"total delay 0:01:30, by {count} since 2026-11-23 12:00:00 UTC"
    )
