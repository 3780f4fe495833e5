"""
Pure rules for the relays' checks of the HTTP API: an API that cannot be reached is an outage.

A hold is released only once it is decided whether the API was down when the hold came due. Checks succeed
until 12:00:00 and fail from then on. A hold that is due at 12:00:03 waits. If a check succeeds at 12:00:08,
the hold is released. Otherwise an outage from 12:00:00 is recorded at 12:00:10, and grows until one succeeds.
"""

from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Final

# How long no check may succeed before that is an outage. A restart of the API is shorter.
_GRACE: Final = timedelta(seconds=10)
# After this long without any check, the last one says nothing about the API.
CHECK_EXPIRY: Final = timedelta(seconds=30)


@dataclass(frozen=True, slots=True)
class ApiCheck:
    """One relay's request, timed by the database's clock. `problem` is None if the API answered."""

    started_at: datetime
    ended_at: datetime
    problem: str | None


@dataclass(frozen=True, slots=True, kw_only=True)
class ApiState:
    """
    What the checks of all relays have shown, and the problem of the latest one.

    Before `decided_until` the API was available, or an outage is recorded. `outage_started_at` is set while
    an outage lasts.
    """

    checked_at: datetime
    decided_until: datetime
    outage_started_at: datetime | None = None
    problem: str | None = None


@dataclass(frozen=True, slots=True)
class ApiVerdict:
    """The next state, and the start of the outage that must be recorded as lasting until now, if any."""

    state: ApiState
    outage_started_at: datetime | None


def evaluate_check(last: ApiState | None, check: ApiCheck, *, lost_until: datetime | None) -> ApiVerdict:
    """
    Add a check to what is known. The success of any relay ends a failure.

    `lost_until` is the end of the period that a restore has lost. No new outage starts before it, because the
    replay must release the holds that were released then.
    """
    now = check.ended_at
    if last is None or not check.started_at - CHECK_EXPIRY <= last.checked_at <= now:
        # The check was off, the clock has stepped, or no relay ran, which is an outage of its own.
        last = ApiState(checked_at=check.started_at, decided_until=check.started_at)

    if check.problem is None:
        decided_until = max(last.decided_until, check.started_at)
        return ApiVerdict(ApiState(checked_at=now, decided_until=decided_until), last.outage_started_at)

    decided_until = max(last.decided_until, lost_until or last.decided_until)
    if last.outage_started_at is None and now - decided_until < _GRACE:
        return ApiVerdict(ApiState(checked_at=now, decided_until=decided_until, problem=check.problem), None)

    started_at = last.outage_started_at or decided_until
    state = ApiState(checked_at=now, decided_until=now, outage_started_at=started_at, problem=check.problem)
    return ApiVerdict(state, started_at)
