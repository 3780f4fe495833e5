"""
Pure rules for the relays' checks of the HTTP API: an API that cannot be reached is an outage.

A hold is released only once it is decided whether the API was down when the hold came due. Checks succeed
until 12:00:00 and fail from then on. A hold that is due at 12:00:01 waits. If a check that began before
12:00:03 succeeds, the hold is released. Otherwise there is an outage from 12:00:00 to the next success.

Only releases wait for that decision: new withdrawals, replays, checkpoints and readiness do not. With the
request's timeout it takes up to eight seconds. If the database is lost in them, the replay releases the holds
that came due meanwhile. If the last check has failed, a new address continues that failure until it passes.
Switching the check off does not shorten the wait after a recorded outage.
"""

from collections.abc import Collection
from dataclasses import dataclass, replace
from datetime import datetime, timedelta
from enum import StrEnum
from typing import Final

# How long checks may fail, while none succeeds, before that is an outage.
_GRACE: Final = timedelta(seconds=3)
# How long the API has to answer. A check that began within the grace may succeed that much later.
CHECK_TIMEOUT: Final = timedelta(seconds=5)
# After this long without any check, the last one says nothing about the API.
CHECK_EXPIRY: Final = timedelta(seconds=30)


class CheckStatus(StrEnum):
    """Whether releases wait for the relays' checks, or why they do not."""

    ON = "on"
    # The relays' address has not passed yet.
    NEVER_PASSED = "never_passed"
    # The setting is empty.
    SWITCHED_OFF = "switched_off"
    # No relay has the setting, which is a fault only where `api` runs.
    UNSET = "unset"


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
    an outage lasts. `passed_at` is when the last successful check ended.
    """

    checked_at: datetime
    decided_until: datetime
    outage_started_at: datetime | None = None
    problem: str | None = None
    passed_at: datetime | None = None

    @property
    def unconfirmed_since(self) -> datetime:
        """Since when no check has shown the API to be available. It was while a slow answer was under way."""
        return max(self.decided_until, self.passed_at or self.decided_until)


@dataclass(frozen=True, slots=True)
class ApiOutage:
    started_at: datetime
    ended_at: datetime


@dataclass(frozen=True, slots=True)
class ApiVerdict:
    """The next state, and the outages that must be recorded or extended with it."""

    state: ApiState
    outages: tuple[ApiOutage, ...] = ()


def may_delay_releases(url: str, passed_urls: Collection[str], last: ApiState | None) -> bool:
    """Whether a failed check of this address counts. A mistyped one must not stop every release."""
    if url in passed_urls:
        return True
    if last is None:
        return False
    # Release 0.12 remembers no address, so a check that is on without one is that release's.
    is_inherited = not passed_urls
    # Changing the address is no sign that a failing API is back.
    return is_inherited or last.problem is not None


def evaluate_check(last: ApiState | None, check: ApiCheck, *, lost_until: datetime | None) -> ApiVerdict:
    """
    Add a check to what is known. The success of any relay ends a failure.

    `lost_until` is the end of the period that a restore has lost. No new outage starts before it, because the
    replay must release the holds that were released then.
    """
    if last is not None and lost_until is not None and last.decided_until < lost_until:
        last = replace(last, decided_until=lost_until)
    if last is not None and check.started_at - CHECK_EXPIRY <= last.checked_at <= check.ended_at:
        return _continue(last, check)

    # The check was off, the clock has stepped, or no relay ran, which is an outage of its own.
    verdict = _continue(ApiState(checked_at=check.started_at, decided_until=check.started_at), check)
    if last is None or last.problem is None or last.checked_at <= last.decided_until:
        return verdict
    # The checks ended in an undecided failure, as when a shutdown stops the API before the relay.
    undecided = ApiOutage(last.decided_until, last.checked_at)
    return ApiVerdict(verdict.state, (undecided, *verdict.outages))


def _continue(last: ApiState, check: ApiCheck) -> ApiVerdict:
    now = check.ended_at
    outage = ApiOutage(last.outage_started_at or last.decided_until, now)
    is_in_outage = last.outage_started_at is not None

    if check.problem is None:
        decided_until = max(last.decided_until, check.started_at)
        state = ApiState(checked_at=now, decided_until=decided_until, passed_at=now)
        failed_for = check.started_at - last.unconfirmed_since
        has_failed_too_long = last.problem is not None and failed_for >= _GRACE
        return ApiVerdict(state, (outage,) if is_in_outage or has_failed_too_long else ())

    if not is_in_outage and now - last.unconfirmed_since < _GRACE + CHECK_TIMEOUT:
        return ApiVerdict(replace(last, checked_at=now, problem=check.problem))

    state = ApiState(
        checked_at=now, decided_until=now, outage_started_at=outage.started_at, problem=check.problem
    )
    return ApiVerdict(state, (outage,))
