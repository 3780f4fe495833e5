"""Two operators decide a pending withdrawal. test_reviewing_withdrawals.py tests the commands."""

from collections.abc import Callable
from typing import Any

import pytest
from sqlalchemy import text
from sqlalchemy.exc import IntegrityError

from holdfast.office.payouts import commands as withdrawal_operator
from tests.integration.workers.payout.withdrawals.withdrawal_support import (
    ACCEPTED,
    COOLING_OFF,
    NEW_PASSWORD,
    OVER_LIMIT,
    a_cooling_withdrawal,
    change_password,
    let_time_pass,
    money,
    payout_of,
    set_limits,
    timer_about,
    withdrawal_answers,
)
from tests.workflow_support.events import SellersPlatform
from tests.workflow_support.harness import EmittedEvent, Harness
from tests.workflow_support.races import met_at_a_lock
from workers.payout.withdrawals.store import lock_pending
from workers.relay.reconciler import sweep


def review(harness: Harness, payout_id: Any, act: Callable[..., Any]) -> list[EmittedEvent]:
    """Record both operators' review and execute it, as the second operator's command does."""
    before = len(harness.emitted)
    with harness.transactions.begin("review_withdrawal") as work:
        for pending in lock_pending(work.connection, [payout_id]):
            verdict = "reject" if act is withdrawal_operator.execute_rejection else "approve"
            harness.execute(
                """
                INSERT INTO withdrawal_reviews (payout_id, verdict, proposed_by, proposed_why, proposed_at,
                                                decided_by, decided_why, decided_at)
                VALUES (:p, :v, 'ada', '', clock_timestamp(), 'bob', '', clock_timestamp())
                """,
                p=payout_id,
                v=verdict,
            )
            act(work, pending)
    harness.run()
    return harness.emitted[before:]


def an_over_limit_withdrawal(harness: Harness, platform: SellersPlatform) -> str:
    seller = harness.a_seller(platform, available=10_000)
    set_limits(harness, platform.shop, seller, per_withdrawal=1_000)
    assert withdrawal_answers(harness.seller_withdraws(platform.withdraws(seller, 4_000))) == [OVER_LIMIT]
    return seller


def test_approved_withdrawal_is_submitted_to_the_bank_once(
    harness: Harness, platform: SellersPlatform
) -> None:
    seller = an_over_limit_withdrawal(harness, platform)
    payout_id = payout_of(harness, seller)
    emitted = review(harness, payout_id, withdrawal_operator.execute_approval)
    assert [event.type for event in emitted] == ["withdrawal.accepted", "payout.submitted"]
    assert review(harness, payout_id, withdrawal_operator.execute_approval) == []
    assert review(harness, payout_id, withdrawal_operator.execute_rejection) == []
    assert money(harness, platform, seller) == (6_000, 4_000)


def test_rejection_restores_the_balance_and_is_final(harness: Harness, platform: SellersPlatform) -> None:
    seller = an_over_limit_withdrawal(harness, platform)
    payout_id = payout_of(harness, seller)
    emitted = review(harness, payout_id, withdrawal_operator.execute_rejection)
    assert withdrawal_answers(emitted) == [("withdrawal.rejected", "over_limit")]
    assert money(harness, platform, seller) == (10_000, 0)
    assert review(harness, payout_id, withdrawal_operator.execute_approval) == []
    assert money(harness, platform, seller) == (10_000, 0)


def test_only_one_of_concurrent_approval_and_rejection_takes_effect(
    harness: Harness, platform: SellersPlatform
) -> None:
    """
    The approval and the rejection wait for the same row lock. The one that gets the lock second
    finds no pending withdrawal.
    """
    seller = an_over_limit_withdrawal(harness, platform)
    payout_id = payout_of(harness, seller)
    harness.emitted.clear()

    def decide(act: Callable[..., Any]) -> None:
        with harness.transactions.begin("review_withdrawal") as work:
            for pending in lock_pending(work.connection, [payout_id]):
                act(work, pending)

    harness.execute(
        "INSERT INTO withdrawal_reviews VALUES"
        " (:p, 'approve', 'ada', '', clock_timestamp(), 'bob', '', clock_timestamp())",
        p=payout_id,
    )
    met_at_a_lock(
        harness.engine,
        "SELECT 1 FROM withdrawals WHERE payout_id = :p FOR UPDATE",
        lambda: decide(withdrawal_operator.execute_approval),
        lambda: decide(withdrawal_operator.execute_rejection),
        p=payout_id,
    )
    harness.run()
    [answer] = withdrawal_answers(harness.emitted)
    if answer == ACCEPTED:
        assert money(harness, platform, seller) == (6_000, 4_000)
    else:
        assert money(harness, platform, seller) == (10_000, 0)
        # The audit expects the stored verdict to match the outcome.
        harness.execute("UPDATE withdrawal_reviews SET verdict = 'reject' WHERE payout_id = :p", p=payout_id)


def test_rejection_racing_the_cooling_off_timer_either_pays_or_restores_the_money(
    harness: Harness, platform: SellersPlatform
) -> None:
    """The operators and the worker both wait for the row lock; only one of them moves the money."""
    seller, _ = a_cooling_withdrawal(harness, platform)
    payout_id = payout_of(harness, seller)
    let_time_pass(harness, seller)
    timer = timer_about(harness, seller, "pending")
    harness.emitted.clear()

    def reject() -> None:
        with harness.transactions.begin("review_withdrawal") as work:
            for pending in lock_pending(work.connection, [payout_id]):
                work.connection.execute(
                    text(
                        "INSERT INTO withdrawal_reviews VALUES"
                        " (:p, 'reject', 'ada', '', clock_timestamp(), 'bob', '', clock_timestamp())"
                    ),
                    {"p": payout_id},
                )
                withdrawal_operator.execute_rejection(work, pending)

    met_at_a_lock(
        harness.engine,
        "SELECT 1 FROM withdrawals WHERE payout_id = :p FOR UPDATE",
        lambda: harness.handle(timer),
        reject,
        p=payout_id,
    )
    harness.run()
    [answer] = withdrawal_answers(harness.emitted)
    expected = {ACCEPTED: (6_000, 4_000), ("withdrawal.rejected", "cooling_off"): (10_000, 0)}
    assert money(harness, platform, seller) == expected[answer]


def test_over_limit_withdrawal_after_password_change_needs_review_then_cooling_off(
    harness: Harness, platform: SellersPlatform
) -> None:
    seller = harness.a_seller(platform, available=10_000)
    set_limits(harness, platform.shop, seller, per_withdrawal=1_000)
    change_password(harness, platform, seller)
    event = platform.withdraws(seller, 4_000, password=NEW_PASSWORD)
    first = harness.seller_withdraws(event)
    assert withdrawal_answers(first) == [OVER_LIMIT]
    second = review(harness, payout_of(harness, seller), withdrawal_operator.execute_approval)
    assert withdrawal_answers(second) == [COOLING_OFF]
    assert second[0].event_id != first[0].event_id
    let_time_pass(harness, seller)
    third = harness.fire_timers("resume_withdrawal")
    assert withdrawal_answers(third) == [ACCEPTED]
    again = {answer.event_id for answer in harness.seller_withdraws(event)}
    assert again == {first[0].event_id, second[0].event_id, third[0].event_id}


def test_withdrawal_with_a_proposed_rejection_does_not_continue_automatically(
    harness: Harness, platform: SellersPlatform
) -> None:
    seller, _ = a_cooling_withdrawal(harness, platform)
    payout_id = payout_of(harness, seller)
    harness.execute(
        "INSERT INTO withdrawal_reviews (payout_id, verdict, proposed_by, proposed_why, proposed_at)"
        " VALUES (:p, 'reject', 'ada', 'not the seller', clock_timestamp())",
        p=payout_id,
    )
    let_time_pass(harness, seller)
    assert harness.fire_timers("resume_withdrawal") == []
    assert (
        sweep(harness.transactions, grace_seconds=15, queue_depth=lambda _q: 0)["cooled_off_withdrawals"] == 0
    )
    assert money(harness, platform, seller) == (6_000, 4_000)


def test_database_refuses_a_review_whose_two_operators_are_the_same_person(harness: Harness) -> None:
    """A constraint enforces dual control, even for a review that bypasses the commands."""
    with pytest.raises(IntegrityError, match="two_names"):
        harness.execute(
            "INSERT INTO withdrawal_reviews VALUES"
            " (gen_random_uuid(), 'approve', 'ada', '', clock_timestamp(), ' Ada ', '', clock_timestamp())"
        )
