"""The one-word reason why money is waiting."""

import pytest

from ledger.states import HoldState, TransferState, WithdrawalState
from ledger.waiting import (
    Backing,
    HoldFacts,
    OrderState,
    Why,
    WithdrawalFacts,
    first_of,
    judge_order,
    judge_withdrawal,
    why_hold_waits,
    why_withdrawal_waits,
)

HERE = Backing(is_backed=True)
HELD, FROZEN, RELEASED, REFUNDED, CANCELLED = HoldState


@pytest.mark.parametrize(
    ("backing", "hold", "why"),
    [
        (HERE, HoldFacts(HELD, is_due=False), Why.PERIOD),
        (HERE, HoldFacts(HELD, is_due=True), None),
        (HERE, HoldFacts(HELD, is_due=True, is_overdue=True), Why.PEOPLE),
        (HERE, HoldFacts(FROZEN, is_due=False), Why.DISPUTED),
        (HERE, HoldFacts(RELEASED, is_due=True), None),
        (HERE, HoldFacts(HELD, is_due=True, awaits_room=True), Why.EXPOSURE),
        (HERE, HoldFacts(RELEASED, is_due=True, seller_frozen=True), Why.SELLER_FROZEN),
        (HERE, HoldFacts(REFUNDED, is_due=True, refund_needs_people=True), Why.PEOPLE),
        (Backing(is_backed=False), HoldFacts(HELD, is_due=False), Why.NO_CREDIT),
        (Backing(is_backed=False, has_other_amount=True), HoldFacts(HELD, is_due=True), Why.OTHER_AMOUNT),
        (Backing(is_backed=False, has_unmatched=True), HoldFacts(HELD, is_due=True), Why.PEOPLE),
        (Backing(is_backed=False, is_charged_back=True), HoldFacts(FROZEN, is_due=True), Why.CHARGED_BACK),
        (Backing(is_backed=False), HoldFacts(RELEASED, is_due=True), None),
        (Backing(is_backed=False), HoldFacts(REFUNDED, is_due=True, refund_waits=True), Why.NO_CREDIT),
    ],
)
def test_hold_reports_other_blockers_in_preference_to_its_protection_period(
    backing: Backing, hold: HoldFacts, why: Why | None
) -> None:
    assert why_hold_waits(backing, hold) is why


def test_dispute_outranks_protection_period_and_manual_review_as_the_waiting_reason() -> None:
    assert first_of([Why.PERIOD, None, Why.DISPUTED, Why.PEOPLE]) is Why.DISPUTED
    assert first_of([None]) is None


@pytest.mark.parametrize(
    ("holds", "state"),
    [
        ([], OrderState.RECEIVED),
        ([HELD, FROZEN, REFUNDED], OrderState.HELD),
        ([RELEASED, FROZEN], OrderState.PARTLY_RELEASED),
        ([RELEASED, REFUNDED], OrderState.RELEASED),
        ([REFUNDED, REFUNDED], OrderState.REFUNDED),
        ([CANCELLED, CANCELLED], OrderState.CANCELLED),
    ],
)
def test_order_state_is_derived_from_its_holds(holds: list[HoldState], state: OrderState) -> None:
    assert judge_order(holds, is_rejected=False) is state
    assert judge_order(holds, is_rejected=True) is OrderState.REJECTED


@pytest.mark.parametrize(
    ("facts", "state", "why"),
    [
        (WithdrawalFacts(WithdrawalState.CHECKING, None, None, is_stopped=True), "checking", None),
        (
            WithdrawalFacts(WithdrawalState.PENDING, "over_limit", None, is_stopped=True),
            "pending",
            "over_limit",
        ),
        (WithdrawalFacts(WithdrawalState.REJECTED, "locked", None, is_stopped=False), "rejected", "locked"),
        (
            WithdrawalFacts(WithdrawalState.ACCEPTED, None, TransferState.READY, is_stopped=True),
            "accepted",
            "paused",
        ),
        (
            WithdrawalFacts(WithdrawalState.ACCEPTED, None, TransferState.SENDING, is_stopped=False),
            "accepted",
            "bank",
        ),
        (
            WithdrawalFacts(WithdrawalState.ACCEPTED, None, TransferState.UNKNOWN, is_stopped=False),
            "unknown",
            "bank",
        ),
        (
            WithdrawalFacts(WithdrawalState.ACCEPTED, None, TransferState.SETTLED, is_stopped=False),
            "settled",
            None,
        ),
    ],
)
def test_withdrawal_reports_its_state_and_reason_for_waiting(
    facts: WithdrawalFacts, state: str, why: str | None
) -> None:
    assert judge_withdrawal(facts) == state
    assert why_withdrawal_waits(facts) == why
