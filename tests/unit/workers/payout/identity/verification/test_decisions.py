"""`decided_at` is at most 5 minutes in the future, and before `valid_until` (docs/reference/events.md)."""

from datetime import datetime

import pytest

from workers.payout.identity.verification.decisions import find_time_problem


def at(time):
    return datetime.fromisoformat(f"2027-01-04T{time}Z")


@pytest.mark.parametrize(
    ("decided_at", "valid_until", "problem"),
    [
        (at("09:00"), None, None),
        (at("12:00"), None, None),
        (at("12:05"), None, None),
        (at("12:05:00.000001"), None, "decided_at: more than 5 minutes in the future"),
        (at("12:00"), at("12:00:00.000001"), None),
        (at("12:00"), at("12:00"), "valid_until: not later than decided_at"),
        (at("12:04"), at("12:02"), "valid_until: not later than decided_at"),
        # An expired verdict is still recorded, because it outranks earlier ones.
        (at("09:00"), at("10:00"), None),
    ],
)
def test_result_dated_in_the_future_or_after_its_own_expiry_is_invalid(decided_at, valid_until, problem):
    assert find_time_problem(decided_at=decided_at, valid_until=valid_until, now=at("12:00")) == problem
