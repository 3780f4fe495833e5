"""How a withdrawal is decided after its password check."""

from datetime import UTC, datetime, timedelta
from itertools import product
from typing import Any
from uuid import UUID

import pytest

from ledger.outage_waits import OutageWaits
from ledger.states import Freeze, RecoveryState
from schemas.reasons import Reason
from workers.payout.withdrawals.decisions import (
    AwaitReview,
    DataLossImpact,
    KeepPending,
    Limit,
    Limits,
    Proposal,
    Proposed,
    Reserve,
    ReviewStep,
    ReviewVerdict,
    SetAside,
    Usage,
    WaitUntil,
    allows_minimum,
    apply_data_loss_impact,
    cap_to_limits,
    cooling_off_until,
    decide_resumption,
    decide_review,
    decide_withdrawal,
    find_exceeded,
    find_objection,
    plan_amount,
)
from workers.payout.withdrawals.terms import Conditions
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
        # A wrong password reveals nothing about the balance.
        (False, 2, 1, Reason.WRONG_PASSWORD),
    ],
)
def test_withdrawal_needs_the_right_password_and_enough_funds(
    *, password_ok: bool, amount: int, available: int, reason: Reason | None
) -> None:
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
    # A withdrawal that would have to wait gets the same refusal.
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


def test_withdrawal_in_manual_review_never_resumes_automatically() -> None:
    for reason, until, in_review in (
        (Reason.OVER_LIMIT, None, False),
        (Reason.OVER_LIMIT, NOON, False),
        (Reason.COOLING_OFF, NOON, True),
    ):
        decision = decide_resumption(
            reason=reason, until=until, in_review=in_review, now=NOON + timedelta(days=9)
        )
        assert decision == AwaitReview()


def test_cooling_off_starts_at_the_latest_change_after_the_first_enrolment() -> None:
    day = timedelta(days=1)
    hour = timedelta(hours=1)

    def until(password: timedelta, destination: timedelta, *, waited: bool = False) -> datetime | None:
        return cooling_off_until(
            enrolled_at=NOON,
            password_changed_at=NOON + password,
            destination_added_at=NOON + destination,
            money_waited=waited,
            cooling_off=day,
            outages=OutageWaits(),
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
def test_limit_allows_its_exact_amount_and_not_one_unit_more(
    limits: Limits, usage: Usage, amount: int, over: Limit | None
) -> None:
    assert find_exceeded(limits, usage, amount) is over


@pytest.mark.parametrize(
    ("before", "verdict", "by", "step"),
    [
        (None, ReviewVerdict.APPROVE, "ada", ReviewStep.PROPOSED),
        (Proposal(ReviewVerdict.APPROVE, "ada"), ReviewVerdict.APPROVE, "bob", ReviewStep.DECIDED),
        (Proposal(ReviewVerdict.REJECT, "ada"), ReviewVerdict.REJECT, "bob", ReviewStep.DECIDED),
        (Proposal(ReviewVerdict.APPROVE, "ada"), ReviewVerdict.APPROVE, " ADA ", ReviewStep.ALREADY_PROPOSED),
        # An operator who disagrees starts a new proposal: one operator never decides alone.
        (Proposal(ReviewVerdict.APPROVE, "ada"), ReviewVerdict.REJECT, "bob", ReviewStep.PROPOSED),
        (Proposal(ReviewVerdict.REJECT, "ada"), ReviewVerdict.APPROVE, "ada", ReviewStep.PROPOSED),
    ],
)
def test_review_is_decided_only_by_two_different_operators_who_agree(
    before: Proposal | None, verdict: ReviewVerdict, by: str, step: ReviewStep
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
def test_pending_withdrawal_reports_over_limit_before_under_review_before_cooling_off(
    over_limit: Limit | None, freeze: Freeze | None, until: datetime, reason: Reason
) -> None:
    assert KeepPending(over_limit, until, freeze).reason is reason


def test_unfrozen_withdrawal_resumes_unless_cooling_off_or_in_review() -> None:
    def resumed(until: datetime | None, *, in_review: bool = False) -> object:
        return decide_resumption(
            reason=Reason.UNDER_REVIEW, until=until, in_review=in_review, now=NOON, is_unfrozen=True
        )

    assert resumed(None) == resumed(NOON) == Reserve()
    assert resumed(NOON + MICROSECOND) == WaitUntil(NOON + MICROSECOND)
    assert resumed(None, in_review=True) == AwaitReview()


PROPOSED = Proposed(
    currency="EUR", amount_minor=100, destination_id="d-1", not_before=NOON, proposed_by="ada"
)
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


def withdraw(amount, available=100_00, **facts):
    ordinary = {"password_ok": True, "over_limit": None, "cooling_until": None, "now": NOON}
    return decide_withdrawal(amount_minor=amount, available_minor=available, **(ordinary | facts))


@pytest.mark.parametrize(
    ("available", "holdback", "most"),
    [(300_00, 50_00, 250_00), (1000_00, 100_00, 900_00), (80_00, 70_00, 10_00), (80_00, 50_00, 30_00)],
)
def test_everything_but_the_holdback_can_be_withdrawn(available, holdback, most):
    """The amounts are taken from the examples in docs/shops/terms.md#minimum-and-holdback."""
    conditions = Conditions(minimum_minor=10_00, holdback_minor=holdback)
    assert withdraw(most, available, conditions=conditions) == Reserve()
    refusal = withdraw(most + 1, available, conditions=conditions)
    assert refusal.reason is Reason.INSUFFICIENT_FUNDS
    assert "holdback" in refusal.detail


@pytest.mark.parametrize(
    ("amount", "facts", "reason"),
    [
        (10_00, {}, None),
        (9_99, {}, Reason.BELOW_MINIMUM),
        (9_99, {"available": 5_00}, Reason.INSUFFICIENT_FUNDS),
        (10_00, {"is_unverified": True}, Reason.NOT_VERIFIED),
        (9_99, {"available": 5_00, "is_unverified": True}, Reason.NOT_VERIFIED),
        (9_99, {"available": 5_00, "is_unverified": True, "password_ok": False}, Reason.WRONG_PASSWORD),
    ],
)
def test_withdrawal_refusal_reports_password_then_verification_then_funds_then_minimum(amount, facts, reason):
    assert reason_of(withdraw(amount, conditions=Conditions(minimum_minor=10_00), **facts)) is reason


VERDICT_ID = UUID(int=1)


@pytest.mark.parametrize(
    ("facts", "shop_sees", "operators_see"),
    [
        ({"over_limit": Limit.PER_DAY}, "over_limit", "per_day"),
        ({"mismatched_verdict": VERDICT_ID}, "under_review", "name_mismatch"),
        ({"is_account_refused": True}, "under_review", "account_refused"),
        ({"is_new_after_reset": True}, "under_review", "new_after_reset"),
        ({"freeze": Freeze.TOLD}, "under_review", None),
        ({"freeze": Freeze.SILENT}, "over_limit", None),
        ({"over_limit": Limit.PER_DAY, "mismatched_verdict": VERDICT_ID}, "over_limit", "per_day"),
        # A different answer would reveal the silent freeze.
        ({"freeze": Freeze.SILENT, "is_account_refused": True}, "under_review", "account_refused"),
    ],
)
def test_a_review_or_freeze_holds_a_withdrawal_and_keeps_its_cooling_off(facts, shop_sees, operators_see):
    for until in (None, NOON + timedelta(hours=24)):
        pending = withdraw(50_00, cooling_until=until, **facts)
        assert isinstance(pending, KeepPending)
        assert (pending.reason, pending.review_cause, pending.until) == (shop_sees, operators_see, until)


def test_each_withdrawal_counts_towards_the_daily_and_hourly_usage():
    assert Usage().with_one_more(60_00).with_one_more(15_00) == Usage(day_minor=75_00, hour_count=2)


def test_amount_capped_to_the_withdrawal_limits_is_the_largest_that_exceeds_none():
    for *values, used, count, amount in product(
        (None, 0, 3), (None, 0, 2, 5), (None, 1), (0, 1, 4, 6), (0, 1), range(7)
    ):
        limits = Limits(*values)
        usage = Usage(used, count)
        allowed = [part for part in range(amount + 1) if find_exceeded(limits, usage, part) is None]
        assert cap_to_limits(limits, usage, amount) == max(allowed, default=0), (limits, usage, amount)


DAILY = Limits(per_day_minor=1000_00)


@pytest.mark.parametrize(
    ("run", "left_today", "paid"),
    [
        (800_00, 1000_00, 800_00),
        (800_00, 800_00, 800_00),
        (800_00, 799_99, 0),
        (1000_00, 999_99, 0),
        (1000_01, 999_99, 999_99),
        (1500_00, 1000_00, 1000_00),
        (1500_00, 500_00, 500_00),
        (1500_00, 499_99, 0),
        (1500_00, 0, 0),
        (1500_00, -200_00, 0),  # operators have approved a withdrawal over the limit
    ],
)
def test_scheduled_payout_is_reduced_only_if_it_exceeds_the_whole_daily_limit(run, left_today, paid):
    """A payout that would fit into an unused daily limit waits instead of being reduced."""
    assert plan_amount(run, [(DAILY, Usage(day_minor=1000_00 - left_today))]) == paid


@pytest.mark.parametrize(
    ("limits", "usage", "used_by_shop", "paid"),
    [
        (Limits(), Usage(), 0, 800_00),
        (Limits(per_withdrawal_minor=300_00), Usage(), 700_00, 300_00),
        (Limits(per_withdrawal_minor=300_00), Usage(), 700_01, 0),  # 300.00 fits a whole day
        (Limits(per_day_minor=400_00), Usage(day_minor=100_00), 100_00, 300_00),
        (Limits(per_day_minor=400_00), Usage(), 800_00, 200_00),  # half of the lower limit
        (Limits(per_day_minor=400_00), Usage(), 800_01, 0),
        (Limits(per_hour_count=2), Usage(hour_count=1), 0, 800_00),
        (Limits(per_hour_count=2), Usage(hour_count=2), 0, 0),
    ],
)
def test_scheduled_run_respects_both_seller_and_shop_limits(limits, usage, used_by_shop, paid):
    seller = (limits, usage)
    shop = (DAILY, Usage(day_minor=used_by_shop))
    assert plan_amount(800_00, [seller, shop]) == plan_amount(800_00, [shop, seller]) == paid


@pytest.mark.parametrize(
    ("limits", "minimum", "allowed"),
    [
        (Limits(), 10_00, True),
        (Limits(per_withdrawal_minor=10_00), 10_00, True),
        (Limits(per_withdrawal_minor=9_99), 10_00, False),
        (Limits(per_day_minor=9_99), 10_00, False),
        (Limits(per_day_minor=1), 0, True),
        (Limits(per_day_minor=0), 0, False),
        (Limits(per_hour_count=0), 0, False),
    ],
)
def test_scheduled_payout_is_impossible_if_a_limit_is_below_the_minimum_withdrawal(limits, minimum, allowed):
    assert allows_minimum([DAILY, limits], minimum) is allowed


def withdraw_50_after_restore(impact, *, available, **facts):
    return apply_data_loss_impact(withdraw(50_00, available, **facts), impact, left_minor=available - 50_00)


ASK_THE_BANK = SetAside(None, RecoveryState.UNASKED)


@pytest.mark.parametrize(
    ("at_restore_point", "released_since", "decision"),
    [
        (0, 0, ASK_THE_BANK),  # the release may not have been repeated yet
        (0, 100_00, ASK_THE_BANK),
        (49_99, 100_00, ASK_THE_BANK),
        (50_00, 100_00, Reserve()),
        (50_00, 0, Reserve()),
    ],
)
def test_replayed_withdrawal_needs_a_bank_query_unless_the_restored_balance_covers_it(
    at_restore_point, released_since, decision
):
    """
    The original decision was lost in a restore and may have depended on a later escrow release.
    See `workers.recovery.undecided_withdrawals`.
    """
    impact = DataLossImpact(may_be_decided=True, released_minor=released_since)
    assert withdraw_50_after_restore(impact, available=at_restore_point + released_since) == decision


def test_withdrawal_needs_a_bank_query_if_one_undecided_since_a_restore_claims_the_same_money():
    assert withdraw_50_after_restore(DataLossImpact(has_rival=True), available=100_00) == ASK_THE_BANK


@pytest.mark.parametrize("state", [None, RecoveryState.CLEARED])
def test_withdrawal_unaffected_by_data_loss_is_decided_by_the_balance(state):
    impact = DataLossImpact(state)
    assert withdraw_50_after_restore(impact, available=50_00) == Reserve()
    assert reason_of(withdraw_50_after_restore(impact, available=49_99)) is Reason.INSUFFICIENT_FUNDS


@pytest.mark.parametrize("state", [RecoveryState.PAID, RecoveryState.FUNDED])
def test_withdrawal_paid_before_a_restore_is_rebooked_only_once_funds_cover_it(state):
    impact = DataLossImpact(state)
    assert withdraw_50_after_restore(impact, available=0) == SetAside(state, RecoveryState.PAID)
    assert withdraw_50_after_restore(impact, available=100_00) == Reserve()


@pytest.mark.parametrize("state", [RecoveryState.UNASKED, RecoveryState.UNPAID])
@pytest.mark.parametrize("available", [0, 100_00])
def test_withdrawal_lost_in_a_restore_stays_undecided_unless_the_bank_confirms_payment(state, available):
    assert withdraw_50_after_restore(DataLossImpact(state), available=available) == SetAside(state, state)


def test_withdrawal_refused_as_unfunded_before_a_restore_is_refused_again_despite_funds():
    decision = withdraw_50_after_restore(DataLossImpact(RecoveryState.SHORT), available=100_00)
    assert reason_of(decision) is Reason.INSUFFICIENT_FUNDS


@pytest.mark.parametrize("state", [None, *RecoveryState])
def test_a_wrong_password_is_refused_at_every_stage_of_a_recovery(state):
    impact = DataLossImpact(state, may_be_decided=True, has_rival=True)
    decision = withdraw_50_after_restore(impact, available=0, password_ok=False)
    assert reason_of(decision) is Reason.WRONG_PASSWORD
