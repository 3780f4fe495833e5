"""How password attempts are counted, when a seller is locked, and who may request a reset: pure rules."""

from dataclasses import dataclass
from datetime import datetime, timedelta

from schemas.reasons import Reason
from workers.refusals import SELLER_ERASED, UNKNOWN_DESTINATION, UNKNOWN_SELLER, Refused

# Consecutive failures, and the duration of the resulting lockout.
_LOCKS = {5: timedelta(minutes=15), 10: timedelta(hours=24)}
LOCKED_FOR_GOOD_AT = 15
_LOCK_NAMES = {5: "15_minutes", 10: "24_hours"}
_LOCK_FOR_GOOD = "operator"
LOCK_NAMES = (*_LOCK_NAMES.values(), _LOCK_FOR_GOOD)
# An older request for a reset is stale, and must be sent again.
REQUEST_MAX_AGE = timedelta(days=7)


@dataclass(frozen=True, slots=True)
class Proceed:
    """The preliminary checks passed; the password check decides."""


def name_lock(failed_attempts: int) -> str | None:
    """Return the label of the lockout that a confirmed failure triggers, or None."""
    if failed_attempts >= LOCKED_FOR_GOOD_AT:
        return _LOCK_FOR_GOOD
    return _LOCK_NAMES.get(failed_attempts)


def is_locked(*, locked_until: datetime | None, locked_by_failures: bool, now: datetime) -> bool:
    return locked_by_failures or (locked_until is not None and now < locked_until)


def decide_request(
    *,
    shop_active: bool,
    seller_known: bool,
    destination_known: bool,
    locked: bool,
    sealed_problem: str | None,
    erased: bool = False,
) -> Proceed | Refused:
    """
    Validate a request before its password check, in the contract's order of refusals.

    An unknown seller also goes through the password check and is refused after the same work, so response
    time does not reveal who is enrolled.
    """
    if not shop_active:
        return Refused(Reason.SHOP_SUSPENDED, "the shop is suspended")
    if not seller_known:
        return Proceed() if sealed_problem is None else UNKNOWN_SELLER
    if erased or not destination_known:
        return SELLER_ERASED if erased else UNKNOWN_DESTINATION
    if locked:
        return Refused(Reason.LOCKED, "too many wrong passwords; try again later")
    if sealed_problem is not None:
        return Refused(Reason.INVALID_DATA, sealed_problem)
    return Proceed()


@dataclass(frozen=True, slots=True)
class Count:
    """A seller's lockout state with the current attempt counted as a failure, pending verification."""

    failed_attempts: int
    locked_until: datetime | None
    locked_for_good: bool


def decide_count(
    *, failed_attempts: int, locked_until: datetime | None, locked_by_failures: bool, now: datetime
) -> Count | Refused:
    """
    Count a password attempt as a failure before it is checked; refuse it if the seller is locked out.

    Any resulting lockout is set before the check and lifted by a correct password. So a crash in between can
    only lock the seller out, never allow a free guess.
    """
    if is_locked(locked_until=locked_until, locked_by_failures=locked_by_failures, now=now):
        return Refused(Reason.LOCKED, "too many wrong passwords; try again later")
    failures = failed_attempts + 1
    lock = _LOCKS.get(failures)
    return Count(failures, now + lock if lock else locked_until, failures >= LOCKED_FOR_GOOD_AT)


def may_enrol_again(*, password_reset_until: datetime | None, now: datetime) -> bool:
    """
    Return whether operators have allowed this seller to enrol again to reset a lost password.

    The old password stays disabled if that time passes unused, since it may have been stolen.
    """
    return password_reset_until is not None and now < password_reset_until


@dataclass(frozen=True, slots=True)
class RequestLimit:
    """At most `count` requests for a reset within any `period`."""

    count: int
    period: timedelta


# Each request takes two operators' time, and anybody with a seller's login at the shop can send one.
SELLER_REQUESTS = RequestLimit(3, timedelta(days=30))
SHOP_REQUESTS = RequestLimit(50, timedelta(days=1))
# A stored, undecided refusal stands for the seller's further ones in this time, so a flood stores little.
REFUSAL_COVERS = timedelta(days=1)


@dataclass(frozen=True, slots=True)
class RecentRequests:
    """Whether a seller's request waits for operators, and the requests that count towards each limit."""

    has_open: bool
    of_seller: int
    of_shop: int


def refuse_reset_request(recent: RecentRequests, *, shop_active: bool, seller_known: bool) -> Refused | None:
    """Return why a request for a reset does not reach operators, or None if it does."""
    if not shop_active:
        return Refused(Reason.SHOP_SUSPENDED, "the shop is suspended")
    if not seller_known:
        return UNKNOWN_SELLER
    if recent.has_open:
        return Refused(Reason.TOO_MANY, "the seller's earlier request still waits for operators")
    if recent.of_seller >= SELLER_REQUESTS.count:
        limit = f"{SELLER_REQUESTS.count} resets in {SELLER_REQUESTS.period.days} days"
        return Refused(Reason.TOO_MANY, f"the seller has already requested {limit}")
    if recent.of_shop >= SHOP_REQUESTS.count:
        limit = f"{SHOP_REQUESTS.count} resets in a day"
        return Refused(Reason.TOO_MANY, f"the shop's sellers have already requested {limit}")
    return None
