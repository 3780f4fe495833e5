"""The rules for holding and releasing money."""

from datetime import UTC, datetime, timedelta
from typing import Any
from uuid import UUID

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ledger.commission import Commission
from ledger.states import HoldState
from workers.escrow.holds.decisions import Funding, Part, Payment, decide_holds, group_by_period
from workers.escrow.holds.release_conditions import (
    AwaitClock,
    AwaitCredit,
    Hold,
    NoAction,
    Release,
    ReleaseDecision,
    Wait,
    decide_release,
)

NOON = datetime(2026, 11, 23, 12, tzinfo=UTC)
HOLD_ID = UUID(int=1)


def a_hold(**changes: Any) -> Hold:
    values: dict[str, Any] = {
        "hold_id": HOLD_ID,
        "shop_id": "acme",
        "order_id": "o-1",
        "seller_id": "s-1",
        "currency": "CNY",
        "state": HoldState.HELD,
        "remaining_minor": 10_000,
        "commission": Commission(10_000, 250),
        "release_at": NOON,
        "funding": Funding.CONFIRMED,
        "funded": True,
    }
    return Hold(**(values | changes))


def a_payment(**changes: Any) -> Payment:
    values: dict[str, Any] = {
        "payment_id": UUID(int=7),
        "shop_id": "acme",
        "order_id": "o-1",
        "event_id": "e-1",
        "currency": "CNY",
        "protection_days": 3,
        "parts": (Part("s-1", 700), Part("s-2", 300)),
        "funded": False,
        "fee_bps": 250,
        "funding": "confirmed",
    }
    return Payment(**(values | changes))


def decide(hold: Hold, now: datetime) -> ReleaseDecision:
    """Decide the release, with a second clock that agrees with the database's."""
    return decide_release(hold, now=now, confirmed_until=now + timedelta(seconds=30))


def test_a_hold_stays_held_one_microsecond_before_it_is_due() -> None:
    """The buyer is promised the whole protection period."""
    hold = a_hold(release_at=NOON)
    assert decide(hold, NOON - timedelta(microseconds=1)) == Wait(HOLD_ID, until=NOON)


@pytest.mark.parametrize("late", [timedelta(0), timedelta(microseconds=1), timedelta(days=400)])
def test_hold_is_released_at_or_after_its_due_time(late: timedelta) -> None:
    hold = a_hold()
    assert decide(hold, NOON + late) == Release(hold, fee_minor=250)


def test_due_hold_is_not_released_until_a_second_clock_agrees() -> None:
    """Without this check, a database clock that is an hour fast would release holds an hour early."""
    hold = a_hold()
    late = NOON + timedelta(hours=1)
    assert decide_release(hold, now=late, confirmed_until=NOON) == Release(hold, fee_minor=250)
    early = NOON - timedelta(microseconds=1)
    assert decide_release(hold, now=late, confirmed_until=early) == AwaitClock(HOLD_ID)


def test_second_clock_running_ahead_does_not_release_a_hold_early() -> None:
    hold = a_hold(release_at=NOON)
    early = NOON - timedelta(microseconds=1)
    late = NOON + timedelta(hours=1)
    assert decide_release(hold, now=early, confirmed_until=late) == Wait(HOLD_ID, until=NOON)


@pytest.mark.parametrize("state", [HoldState.RELEASED, HoldState.FROZEN, HoldState.REFUNDED])
@pytest.mark.parametrize("offset", [timedelta(days=-1), timedelta(0), timedelta(days=1)])
def test_released_frozen_or_refunded_hold_is_never_released(state: HoldState, offset: timedelta) -> None:
    assert decide(a_hold(state=state), NOON + offset) == NoAction(HOLD_ID)


@pytest.mark.parametrize(
    ("funding", "funded", "charged_back", "goes"),
    [
        (Funding.CONFIRMED, True, False, True),
        (Funding.CONFIRMED, False, False, False),
        (Funding.CONFIRMED, False, True, False),
        (Funding.ANNOUNCED, True, False, True),
        (Funding.ANNOUNCED, False, False, True),
        (Funding.ANNOUNCED, False, True, False),
    ],
)
def test_release_needs_a_bank_credit_or_announced_funding_without_a_chargeback(
    *, funding: Funding, funded: bool, charged_back: bool, goes: bool
) -> None:
    hold = a_hold(funding=funding, funded=funded, charged_back=charged_back)
    decision = decide(hold, NOON)
    assert isinstance(decision, Release if goes else AwaitCredit)


def test_hold_waits_until_the_replay_reaches_its_due_time() -> None:
    """
    A dispute that was lost in a restore may have arrived before the hold was due. The replay must
    get that far before the hold is released.
    """
    now = NOON + timedelta(minutes=10)
    again = NOON + timedelta(minutes=11)

    def decided(reached: datetime | None) -> object:
        return decide_release(a_hold(), now=now, confirmed_until=now, due_until=reached, again_at=again)

    assert decided(NOON - timedelta(microseconds=1)) == Wait(HOLD_ID, until=again)
    assert isinstance(decided(NOON), Release)
    assert isinstance(decided(None), Release)


@given(st.integers(0, 10**15), st.integers(0, 10_000))
def test_sellers_amount_and_fee_add_up_to_the_hold(remaining: int, bps: int) -> None:
    decision = decide(a_hold(remaining_minor=remaining, commission=Commission(10**15, bps)), NOON)
    assert isinstance(decision, Release)
    assert decision.seller_minor + decision.fee_minor == remaining
    assert decision.seller_minor >= 0


@pytest.mark.parametrize("days", [3, 4, 5, 6, 7])
def test_protection_period_is_whole_days_of_86400_seconds(days: int) -> None:
    before_change = datetime(2026, 10, 24, 12, tzinfo=UTC)
    (holds,) = decide_holds([a_payment(protection_days=days)], now=before_change, day_seconds=86_400)
    assert len(holds) == 2
    for hold in holds:
        assert hold.held_at == before_change
        assert hold.release_at - hold.held_at == timedelta(seconds=days * 86_400)


def test_each_seller_of_a_payment_gets_a_hold_for_their_split() -> None:
    (holds,) = decide_holds([a_payment()], now=NOON, day_seconds=86_400)
    assert [(hold.seller_id, hold.amount_minor) for hold in holds] == [("s-1", 700), ("s-2", 300)]
    assert len({hold.hold_id for hold in holds}) == 2


def test_holds_computed_again_later_for_one_payment_get_the_same_ids() -> None:
    (first,) = decide_holds([a_payment()], now=NOON, day_seconds=86_400)
    (again,) = decide_holds([a_payment()], now=NOON + timedelta(hours=1), day_seconds=86_400)
    assert [hold.hold_id for hold in first] == [hold.hold_id for hold in again]


def test_batched_payments_get_the_same_holds_as_single_ones() -> None:
    payments = [
        a_payment(protection_days=3),
        a_payment(payment_id=UUID(int=8), protection_days=7, parts=()),
        a_payment(payment_id=UUID(int=9), protection_days=7),
    ]
    together = decide_holds(payments, now=NOON, day_seconds=86_400)
    assert together == [decide_holds([payment], now=NOON, day_seconds=86_400)[0] for payment in payments]
    assert [len(holds) for holds in together] == [2, 0, 2]


def test_holds_are_grouped_for_release_timers_by_their_protection_period() -> None:
    (three,) = decide_holds([a_payment(protection_days=3)], now=NOON, day_seconds=1)
    (seven,) = decide_holds([a_payment(payment_id=UUID(int=8), protection_days=7)], now=NOON, day_seconds=1)
    groups = group_by_period([*three, *seven])
    assert groups == {3: [hold.hold_id for hold in three], 7: [hold.hold_id for hold in seven]}


def test_undelivered_order_is_due_after_the_delivery_days_plus_the_protection_period():
    (holds,) = decide_holds([a_payment(protection_days=3, delivery_days=30)], now=NOON, day_seconds=86_400)
    assert {hold.release_at for hold in holds} == {NOON + timedelta(days=33)}
    assert group_by_period(holds) == {33: [hold.hold_id for hold in holds]}
