"""How password attempts are counted, and who may have a password reset."""

import itertools
from datetime import UTC, datetime, timedelta

import pytest

from schemas.reasons import Reason
from workers.payout.identity.passwords.decisions import (
    Count,
    Proceed,
    RecentRequests,
    decide_count,
    decide_request,
    may_enrol_again,
    name_lock,
    refuse_reset_request,
)
from workers.refusals import Refused

NOON = datetime(2026, 11, 23, 12, tzinfo=UTC)


MICROSECOND = timedelta(microseconds=1)


def reason_of(decision: object) -> Reason | None:
    return decision.reason if isinstance(decision, Refused) else None


# The order of refusals in the contract: shop_suspended, unknown_…, locked, and then all others.
_REFUSALS = (
    Reason.SHOP_SUSPENDED,
    Reason.UNKNOWN_SELLER,
    Reason.UNKNOWN_DESTINATION,
    Reason.LOCKED,
    Reason.INVALID_DATA,
)


def count(failures: int, *, until: datetime | None = None, for_good: bool = False) -> Count | Refused:
    return decide_count(failed_attempts=failures, locked_until=until, locked_by_failures=for_good, now=NOON)


_LOCK_AT = {5: NOON + timedelta(minutes=15), 10: NOON + timedelta(hours=24)}


@pytest.mark.parametrize("wrong", list(itertools.product([False, True], repeat=5)))
def test_request_with_several_faults_is_refused_for_the_first_in_documented_order(
    wrong: tuple[bool, ...],
) -> None:
    suspended, no_seller, no_destination, locked, bad_seal = wrong
    decision = decide_request(
        shop_active=not suspended,
        seller_known=not no_seller,
        destination_known=not no_destination,
        locked=locked,
        sealed_problem="sealed.amount: differs" if bad_seal else None,
    )
    expected = next((reason for reason, is_wrong in zip(_REFUSALS, wrong, strict=True) if is_wrong), None)
    if expected is Reason.UNKNOWN_SELLER and not bad_seal:
        expected = None  # reported after the same work as a wrong password
    assert reason_of(decision) is expected
    assert isinstance(decision, Proceed) == (expected is None)


@pytest.mark.parametrize("failures", range(20))
def test_fifth_tenth_and_fifteenth_failed_attempts_lock_the_seller(failures: int) -> None:
    made = failures + 1
    assert count(failures) == Count(made, _LOCK_AT.get(made), locked_for_good=made >= 15)


def test_attempts_are_refused_until_the_last_microsecond_of_a_lockout() -> None:
    assert reason_of(count(5, until=NOON + MICROSECOND)) is Reason.LOCKED
    assert isinstance(count(5, until=NOON), Count)
    assert reason_of(count(15, until=NOON, for_good=True)) is Reason.LOCKED


def test_expired_lockout_is_not_renewed_by_the_next_attempt() -> None:
    over = NOON - timedelta(hours=1)
    assert count(5, until=over) == Count(6, over, locked_for_good=False)


def test_each_lockout_is_labelled_with_its_duration():
    labels = {failures: name_lock(failures) for failures in range(17) if name_lock(failures)}
    assert labels == {5: "15_minutes", 10: "24_hours", 15: "operator", 16: "operator"}


@pytest.mark.parametrize("destination_known", [True, False])
@pytest.mark.parametrize("locked", [True, False])
def test_erased_seller_is_refused_as_erased_whatever_the_destination_or_lockout(destination_known, locked):
    decision = decide_request(
        shop_active=True,
        seller_known=True,
        destination_known=destination_known,
        locked=locked,
        sealed_problem=None,
        erased=True,
    )
    assert reason_of(decision) is Reason.SELLER_ERASED


@pytest.mark.parametrize(
    ("until", "allowed"),
    [(None, False), (NOON + MICROSECOND, True), (NOON, False), (NOON - MICROSECOND, False)],
)
def test_a_seller_may_enrol_again_only_before_the_reset_expires(until, allowed):
    assert may_enrol_again(password_reset_until=until, now=NOON) is allowed


@pytest.mark.parametrize(("of_seller", "of_shop"), [(0, 0), (2, 49)])
def test_resets_are_limited_to_three_per_seller_and_fifty_per_shop(of_seller, of_shop):
    recent = RecentRequests(has_open=False, of_seller=of_seller, of_shop=of_shop)
    assert refuse_reset_request(recent, shop_active=True, seller_known=True) is None


@pytest.mark.parametrize(
    ("recent", "text"),
    [
        (RecentRequests(has_open=True, of_seller=1, of_shop=1), "still waits"),
        (RecentRequests(has_open=False, of_seller=3, of_shop=3), "3 resets in 30 days"),
        (RecentRequests(has_open=False, of_seller=0, of_shop=50), "50 resets in a day"),
    ],
)
def test_reset_request_over_a_limit_is_refused_and_names_the_limit(recent, text):
    refusal = refuse_reset_request(recent, shop_active=True, seller_known=True)
    assert refusal.reason is Reason.TOO_MANY
    assert text in refusal.detail


@pytest.mark.parametrize(
    ("shop_active", "seller_known", "reason"),
    [
        (False, True, Reason.SHOP_SUSPENDED),
        (False, False, Reason.SHOP_SUSPENDED),
        (True, False, Reason.UNKNOWN_SELLER),
    ],
)
def test_a_reset_needs_an_active_shop_and_an_enrolled_seller(shop_active, seller_known, reason):
    recent = RecentRequests(has_open=False, of_seller=0, of_shop=0)
    assert refuse_reset_request(recent, shop_active=shop_active, seller_known=seller_known).reason is reason
