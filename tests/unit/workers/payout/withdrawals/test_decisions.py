"""What becomes of a withdrawal whose password was checked."""

from datetime import UTC, datetime, timedelta
from typing import Any

import pytest

from ledger.states import Freeze
from schemas.reasons import Reason
from workers.payout.withdrawals.decisions import (
    AwaitReview,
    KeepPending,
    Limit,
    Limits,
    Proposal,
    Proposed,
    Reserve,
    ReviewStep,
    Usage,
    Verdict,
    WaitUntil,
    cooling_off_until,
    decide_resumption,
    decide_review,
    decide_withdrawal,
    find_exceeded,
    find_objection,
)
from workers.refusals import Refused

NOON = datetime(2026, 11, 23, 12, tzinfo=UTC)


MICROSECOND = timedelta(microseconds=1)


def reason_of(decision: object) -> Reason | None:
    return decision.reason if isinstance(decision, Refused) else None


@pytest.mark.parametrize(
    ("password_ok", "amount", "available", "reason"),
    [
        (True, 1, 1, None),
        (True, 1, 2, None),
        (True, 2, 1, Reason.INSUFFICIENT_FUNDS),
        (True, 1, 0, Reason.INSUFFICIENT_FUNDS),
        (True, 10**15, 10**30, None),
        (False, 1, 1, Reason.WRONG_PASSWORD),
        # Whoever guesses learns nothing about the balance.
        (False, 2, 1, Reason.WRONG_PASSWORD),
    ],
)
def test_who_may_withdraw(*, password_ok: bool, amount: int, available: int, reason: Reason | None) -> None:
    decision = decide_withdrawal(
        password_ok=password_ok,
        amount_minor=amount,
        available_minor=available,
        over_limit=None,
        cooling_until=None,
        now=NOON,
    )
    assert reason_of(decision) is reason
    assert isinstance(decision, Reserve) == (reason is None)
    # What would have to wait is told the same refusal.
    waiting = decide_withdrawal(
        password_ok=password_ok,
        amount_minor=amount,
        available_minor=available,
        over_limit=Limit.PER_DAY,
        cooling_until=NOON + MICROSECOND,
        now=NOON,
    )
    assert reason_of(waiting) is reason
    assert isinstance(waiting, KeepPending) == (reason is None)


def test_a_withdrawal_waits_until_the_last_microsecond_of_its_cooling_off() -> None:
    def at(now: datetime) -> object:
        return decide_withdrawal(
            password_ok=True,
            amount_minor=1,
            available_minor=1,
            over_limit=None,
            cooling_until=NOON,
            now=now,
        )

    assert at(NOON - MICROSECOND) == KeepPending(None, NOON)
    assert at(NOON) == Reserve()
    resumed = decide_resumption(
        reason=Reason.COOLING_OFF, until=NOON, in_review=False, now=NOON - MICROSECOND
    )
    assert resumed == WaitUntil(NOON)
    assert decide_resumption(reason=Reason.COOLING_OFF, until=NOON, in_review=False, now=NOON) == Reserve()


def test_manual_review_never_continues_automatically() -> None:
    for reason, until, in_review in (
        (Reason.OVER_LIMIT, None, False),
        (Reason.OVER_LIMIT, NOON, False),
        (Reason.COOLING_OFF, NOON, True),
    ):
        decision = decide_resumption(
            reason=reason, until=until, in_review=in_review, now=NOON + timedelta(days=9)
        )
        assert decision == AwaitReview()


def test_only_a_change_after_the_first_enrolment_cools_off_and_the_last_one_counts() -> None:
    day, hour = timedelta(days=1), timedelta(hours=1)

    def until(password: timedelta, destination: timedelta, *, waited: bool = False) -> datetime | None:
        return cooling_off_until(
            enrolled_at=NOON,
            password_changed_at=NOON + password,
            destination_added_at=NOON + destination,
            money_waited=waited,
            cooling_off=day,
        )

    none = timedelta(0)
    assert until(none, none) is None
    assert until(none, none, waited=True) == NOON + day
    assert until(hour, none) == until(none, hour) == NOON + hour + day
    assert until(hour, 2 * hour) == until(2 * hour, hour) == NOON + 2 * hour + day


@pytest.mark.parametrize(
    ("limits", "usage", "amount", "over"),
    [
        (Limits(), Usage(10**30, 10**6), 10**15, None),
        (Limits(per_withdrawal_minor=100), Usage(), 100, None),
        (Limits(per_withdrawal_minor=100), Usage(), 101, Limit.PER_WITHDRAWAL),
        (Limits(per_day_minor=100), Usage(day_minor=60), 40, None),
        (Limits(per_day_minor=100), Usage(day_minor=60), 41, Limit.PER_DAY),
        (Limits(per_hour_count=2), Usage(hour_count=1), 1, None),
        (Limits(per_hour_count=2), Usage(hour_count=2), 1, Limit.PER_HOUR),
        (Limits(0, 0, 0), Usage(), 1, Limit.PER_WITHDRAWAL),
    ],
)
def test_a_limit_is_what_may_go_and_not_one_unit_more(
    limits: Limits, usage: Usage, amount: int, over: Limit | None
) -> None:
    assert find_exceeded(limits, usage, amount) is over


@pytest.mark.parametrize(
    ("before", "verdict", "by", "step"),
    [
        (None, Verdict.APPROVE, "ada", ReviewStep.PROPOSED),
        (Proposal(Verdict.APPROVE, "ada"), Verdict.APPROVE, "bob", ReviewStep.DECIDED),
        (Proposal(Verdict.REJECT, "ada"), Verdict.REJECT, "bob", ReviewStep.DECIDED),
        (Proposal(Verdict.APPROVE, "ada"), Verdict.APPROVE, " ADA ", ReviewStep.ALREADY_PROPOSED),
        # Whoever disagrees starts anew: no verdict is ever reached on one name's word.
        (Proposal(Verdict.APPROVE, "ada"), Verdict.REJECT, "bob", ReviewStep.PROPOSED),
        (Proposal(Verdict.REJECT, "ada"), Verdict.APPROVE, "ada", ReviewStep.PROPOSED),
    ],
)
def test_two_different_operators_decide(
    before: Proposal | None, verdict: Verdict, by: str, step: ReviewStep
) -> None:
    assert decide_review(before, verdict=verdict, by=by) is step


@pytest.mark.parametrize(
    ("over_limit", "freeze", "until", "reason"),
    [
        (Limit.PER_DAY, Freeze.TOLD, NOON, Reason.OVER_LIMIT),
        (None, Freeze.TOLD, NOON, Reason.UNDER_REVIEW),
        (None, Freeze.SILENT, NOON, Reason.OVER_LIMIT),
        (None, None, NOON, Reason.COOLING_OFF),
    ],
)
def test_first_of_several_reasons_is_reported(
    over_limit: Limit | None, freeze: Freeze | None, until: datetime, reason: Reason
) -> None:
    assert KeepPending(over_limit, until, freeze).reason is reason


def test_what_waited_for_the_end_of_a_freeze_goes_on_or_cools_off() -> None:
    def resumed(until: datetime | None, *, in_review: bool = False) -> object:
        return decide_resumption(
            reason=Reason.UNDER_REVIEW, until=until, in_review=in_review, now=NOON, is_unfrozen=True
        )

    assert resumed(None) == resumed(NOON) == Reserve()
    assert resumed(NOON + MICROSECOND) == WaitUntil(NOON + MICROSECOND)
    assert resumed(None, in_review=True) == AwaitReview()


PROPOSED = Proposed("EUR", 100, "d-1", NOON, "ada")
FINE = {"destination_id": "d-1", "by": "bob", "now": NOON, "is_frozen": False, "available_minor": 1}


@pytest.mark.parametrize(
    ("changed", "objection"),
    [
        ({}, None),
        ({"destination_id": "d-2"}, "d-1"),
        ({"by": " ADA"}, "a different operator"),
        ({"now": NOON - timedelta(microseconds=1)}, "object"),
        ({"is_frozen": True}, "frozen"),
        ({"available_minor": 0}, "withdrawable"),
    ],
)
def test_payout_is_executed_when_nothing_blocks_it(changed: dict[str, Any], objection: str | None) -> None:
    found = find_objection(PROPOSED, **(FINE | changed))
    assert found == objection if objection is None or found is None else objection in found
