"""
Release, freeze, refund and chargeback of one hold at one moment: exactly one winner for each cent.

Each race runs twice: with both sides started before either can finish, and simply concurrently. The `harness`
fixture checks the ledger after every test.
"""

from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Any
from uuid import UUID, uuid4

import pytest
from sqlalchemy import text
from sqlalchemy.exc import OperationalError

from tests.integration.workers.escrow.disputes.dispute_support import (
    SELLER,
    disputed,
    held_order,
    make_due,
    owed_by,
    refund_state,
    refunded_of,
    released_now,
    state_of,
    types,
)
from tests.workflow_support.books import balance
from tests.workflow_support.events import (
    bank_credited,
    bank_debited,
    credit_data,
    debit_data,
    dispute_opened,
    dispute_resolved,
    fresh,
    order_cancelled,
    refund_requested,
)
from tests.workflow_support.harness import Harness
from tests.workflow_support.races import (
    TIMEOUT_SECONDS,
    locked,
    met_at_a_lock,
    side_by_side,
    wait_for_waiters,
)
from workers.escrow.clawbacks.booking import make_clawbacks
from workers.escrow.clawbacks.store import Clawback
from workers.payment.statement_entries import handlers as payment
from workers.runtime.errors import LostRace

Act = Callable[[], Any]
Race = Callable[..., None]

_THE_HOLD = "SELECT 1 FROM holds WHERE order_id = :order FOR UPDATE"


def with_retry(act: Act) -> Act:
    """Retry the action once after a failed transaction, as the broker redelivers its message."""

    def try_twice() -> Any:
        try:
            return act()
        except LostRace, OperationalError:
            return act()

    return try_twice


@pytest.fixture(params=["at the hold's lock", "at once", "at once, the other way round"])
def race(request: pytest.FixtureRequest, harness: Harness) -> Race:
    """Return a function that races actions on one order's hold, and then handles the resulting commands."""

    def run(order: dict[str, Any], *acts: Act) -> None:
        runners = [with_retry(act) for act in acts]
        if request.param == "at the hold's lock":
            met_at_a_lock(harness.engine, _THE_HOLD, *runners, order=order["order_id"])
        elif request.param == "at once":
            side_by_side(*runners)
        else:
            side_by_side(*reversed(runners))
        harness.run()

    return run


def hold_id_of(harness: Harness, order: dict[str, Any]) -> Any:
    return harness.value("SELECT hold_id FROM holds WHERE order_id = :order", order=order["order_id"])


def a_due_order(harness: Harness, shop: str) -> tuple[dict[str, Any], Act]:
    """Return a due order, and the action that releases it."""
    order = held_order(harness, shop)
    make_due(harness, shop, order)
    hold_id = hold_id_of(harness, order)
    harness.emitted.clear()
    return order, lambda: harness.release(hold_id)


def test_freeze_racing_a_release_has_one_winner(harness: Harness, race: Race) -> None:
    shop = harness.a_shop()
    order, release = a_due_order(harness, shop)
    dispute = dispute_opened(shop, order, dispute_id=fresh("d"))
    race(order, release, lambda: harness.receive_escrow_events(dispute))
    assert (state_of(harness, order), types(harness.emitted)) in (
        ("released", ["dispute.rejected", "hold.released"]),
        ("frozen", ["dispute.accepted", "hold.frozen"]),
    )


def test_full_refund_racing_a_release_has_one_winner(harness: Harness, race: Race) -> None:
    shop = harness.a_shop()
    order, release = a_due_order(harness, shop)
    refund = refund_requested(shop, order, {SELLER: 10_000})
    race(order, release, lambda: harness.receive_escrow_events(refund))
    assert (state_of(harness, order), types(harness.emitted)) in (
        ("released", ["hold.released", "refund.rejected"]),
        ("refunded", ["hold.refunded", "refund.accepted", "refund.settled"]),
    )


def test_partial_refund_racing_a_release_pays_each_cent_once(harness: Harness, race: Race) -> None:
    shop = harness.a_shop()
    order, release = a_due_order(harness, shop)
    refund = refund_requested(shop, order, {SELLER: 4_000})
    race(order, release, lambda: harness.receive_escrow_events(refund))
    harness.release(hold_id_of(harness, order))
    available = balance(harness.engine, shop, SELLER)["available"]
    assert (available, refunded_of(harness, order)) in ((10_000, 0), (6_000, 4_000))


def test_concurrent_refunds_exceeding_the_hold_have_one_winner(harness: Harness, race: Race) -> None:
    shop = harness.a_shop()
    order = held_order(harness, shop)
    harness.emitted.clear()
    asked = [refund_requested(shop, order, {SELLER: 6_000}) for _ in range(2)]
    race(order, *[lambda refund=refund: harness.receive_escrow_events(refund) for refund in asked])
    assert types(harness.emitted) == ["hold.refunded", "refund.accepted", "refund.rejected", "refund.settled"]
    assert refunded_of(harness, order) == 6_000


def test_concurrent_refunds_within_the_hold_both_succeed(harness: Harness, race: Race) -> None:
    shop = harness.a_shop()
    order = held_order(harness, shop)
    asked = [refund_requested(shop, order, {SELLER: 5_000}) for _ in range(2)]
    race(order, *[lambda refund=refund: harness.receive_escrow_events(refund) for refund in asked])
    assert state_of(harness, order) == "refunded"


def first_answers(harness: Harness, type_: str) -> set[UUID]:
    """Return the ids of the answers, without the copies sent for repeated requests."""
    return {
        emitted.event_id
        for emitted in harness.emitted
        if emitted.type == type_ and "asked_again_by" not in emitted.data
    }


def test_the_same_refund_at_two_workers_is_booked_once(harness: Harness, race: Race) -> None:
    shop = harness.a_shop()
    order = held_order(harness, shop)
    refund_id = fresh("r")
    asked = [refund_requested(shop, order, {SELLER: 3_000}, refund_id=refund_id) for _ in range(2)]
    race(order, *[lambda refund=refund: harness.receive_escrow_events(refund) for refund in asked])
    assert refunded_of(harness, order) == 3_000
    assert len(first_answers(harness, "refund.accepted")) == 1


def test_the_same_dispute_at_two_workers_is_opened_once(harness: Harness, race: Race) -> None:
    shop = harness.a_shop()
    order = held_order(harness, shop)
    dispute_id = fresh("d")
    opened = [dispute_opened(shop, order, dispute_id=dispute_id) for _ in range(2)]
    race(order, *[lambda event=event: harness.receive_escrow_events(event) for event in opened])
    assert len(first_answers(harness, "dispute.accepted")) == 1
    assert (
        harness.value(
            "SELECT count(*) FROM dispute_holds AS f JOIN disputes AS d USING (dispute_key)"
            " WHERE d.dispute_id = :id",
            id=dispute_id,
        )
        == 1
    )


def test_refund_racing_a_resolution_for_the_buyer_refunds_each_cent_once(
    harness: Harness, race: Race
) -> None:
    shop = harness.a_shop()
    order = held_order(harness, shop)
    dispute_id = disputed(harness, shop, order)
    asked = (
        refund_requested(shop, order, {SELLER: 10_000}),
        dispute_resolved(shop, dispute_id, {SELLER: 10_000}),
    )
    race(order, *[lambda event=event: harness.receive_escrow_events(event) for event in asked])
    assert state_of(harness, order) == "refunded"
    assert refunded_of(harness, order) == 10_000
    assert types(harness.emitted).count("hold.refunded") == 1


def test_timer_racing_a_resolution_for_the_seller_releases_once(harness: Harness, race: Race) -> None:
    shop = harness.a_shop()
    order = held_order(harness, shop)
    dispute_id = disputed(harness, shop, order)
    make_due(harness, shop, order)
    hold_id = hold_id_of(harness, order)
    resolution = dispute_resolved(shop, dispute_id)
    race(order, lambda: harness.release(hold_id), lambda: harness.receive_escrow_events(resolution))
    assert state_of(harness, order) == "released"
    assert types(harness.emitted).count("hold.released") == 1


def test_concurrent_conflicting_resolutions_have_one_winner(harness: Harness) -> None:
    shop = harness.a_shop()
    order = held_order(harness, shop)
    dispute_id = disputed(harness, shop, order)
    asked = [dispute_resolved(shop, dispute_id, {SELLER: amount}) for amount in (1_000, 9_000)]
    met_at_a_lock(
        harness.engine,
        "SELECT 1 FROM disputes WHERE dispute_id = :id FOR UPDATE",
        *[lambda event=event: harness.receive_escrow_events(event) for event in asked],
        id=dispute_id,
    )
    harness.run()
    assert refunded_of(harness, order) in (1_000, 9_000)
    assert [emitted.data["reason"] for emitted in harness.emitted if emitted.type == "dispute.rejected"] == [
        "conflicting_duplicate"
    ]


def test_release_blocked_on_a_lock_sees_a_chargeback_and_releases_nothing(harness: Harness) -> None:
    shop = harness.a_shop()
    order, release = a_due_order(harness, shop)
    debit = bank_debited(debit_data(order))
    met_at_a_lock(
        harness.engine,
        _THE_HOLD,
        release,
        meanwhile=lambda: payment.receive_bank_events(harness.transactions, [debit]),
        order=order["order_id"],
    )
    harness.run()
    assert state_of(harness, order) == "held"
    assert owed_by(harness, shop) == 0


@pytest.mark.parametrize("turn", range(6))
def test_chargeback_racing_a_release_either_holds_or_claws_back(harness: Harness, turn: int) -> None:
    shop = harness.a_shop(fee_bps=100)
    order, release = a_due_order(harness, shop)
    debit = bank_debited(debit_data(order))
    acts = [release, lambda: payment.receive_bank_events(harness.transactions, [debit])]
    side_by_side(*(acts if turn % 2 else reversed(acts)))
    harness.run()
    claimed = harness.value("SELECT coalesce(sum(amount_minor), 0) FROM claims WHERE shop_id = :s", s=shop)
    assert (state_of(harness, order), int(claimed)) in (("held", 0), ("released", 9_900))
    assert "available" not in balance(harness.engine, shop, SELLER)


def test_chargeback_during_a_release_in_progress_claws_back_the_released_amount(harness: Harness) -> None:
    """
    The release reads the order as funded just before the chargeback commits. The clawback must wait
    for the release's lock on the hold.
    """
    shop = harness.a_shop()
    harness.released_order(shop)
    order, release = a_due_order(harness, shop)
    debit = bank_debited(debit_data(order))
    with ThreadPoolExecutor(1) as pool:
        claiming: list[Future[None]] = []

        def reverse_and_claw_back() -> None:
            payment.receive_bank_events(harness.transactions, [debit])
            claiming.append(pool.submit(harness.run))

        # A release locks the seller's balance last, so there it has already decided and locked its hold.
        met_at_a_lock(
            harness.engine,
            "SELECT 1 FROM available_balances WHERE shop_id = :shop FOR UPDATE",
            release,
            meanwhile=reverse_and_claw_back,
            shop=shop,
        )
        claiming[0].result(20)
    assert state_of(harness, order) == "released"
    assert harness.value("SELECT amount_minor FROM claims WHERE shop_id = :s", s=shop) == 10_000


@pytest.mark.parametrize("turn", range(4))
def test_refund_racing_the_orders_credit_is_settled(harness: Harness, turn: int) -> None:
    shop = harness.a_shop()
    order = held_order(harness, shop, funded=False)
    refund_id = fresh("r")
    refund = refund_requested(shop, order, {SELLER: 10_000}, refund_id=refund_id)
    credit = bank_credited(credit_data(order))
    acts = [
        lambda: harness.receive_escrow_events(refund),
        lambda: payment.receive_bank_events(harness.transactions, [credit]),
    ]
    met_at_a_lock(
        harness.engine,
        "SELECT 1 FROM payments WHERE order_id = :order FOR UPDATE",
        *(acts if turn % 2 else reversed(acts)),
        order=order["order_id"],
    )
    harness.run()
    assert refund_state(harness, refund_id) == "settled"


@pytest.mark.parametrize("turn", range(4))
def test_refund_racing_a_chargeback_is_not_sent(harness: Harness, turn: int) -> None:
    shop = harness.a_shop()
    order = held_order(harness, shop)
    refund_id = fresh("r")
    refund = refund_requested(shop, order, {SELLER: 10_000}, refund_id=refund_id)
    debit = bank_debited(debit_data(order))
    acts = [
        lambda: harness.receive_escrow_events(refund),
        lambda: payment.receive_bank_events(harness.transactions, [debit]),
    ]
    met_at_a_lock(
        harness.engine,
        "SELECT 1 FROM payments WHERE order_id = :order FOR UPDATE",
        *(acts if turn % 2 else reversed(acts)),
        order=order["order_id"],
    )
    harness.run()
    assert refund_state(harness, refund_id) == "waiting"


@pytest.mark.parametrize("turn", range(4))
def test_clawback_racing_a_release_is_deducted_exactly_once(harness: Harness, turn: int) -> None:
    shop = harness.a_shop()
    released_now(harness, shop, held_order(harness, shop, splits={SELLER: 1_000}))
    _, release = a_due_order(harness, shop)
    acts = [release, lambda: book_clawback(harness, shop, 4_000)]
    side_by_side(*[with_retry(act) for act in (acts if turn % 2 else reversed(acts))])
    withdrawable = balance(harness.engine, shop, SELLER).get("available", 0)
    assert withdrawable - owed_by(harness, shop) == 7_000


def test_concurrent_clawbacks_take_each_cent_once(harness: Harness) -> None:
    shop = harness.a_shop()
    released_now(harness, shop, held_order(harness, shop))
    side_by_side(*[with_retry(lambda: book_clawback(harness, shop, 4_000)) for _ in range(4)])
    assert balance(harness.engine, shop, SELLER).get("available", 0) == 0
    assert owed_by(harness, shop) == 6_000


def test_clawback_racing_a_withdrawal_never_overdraws(harness: Harness) -> None:
    shop = harness.a_shop()
    platform = harness.platform(shop)
    seller = harness.a_seller(platform, available=10_000)
    asked = platform.withdraws(seller, 8_000)
    side_by_side(
        lambda: harness.seller_withdraws(asked),
        lambda: book_clawback(harness, shop, 8_000, seller=seller),
    )
    harness.run()
    left = balance(harness.engine, shop, seller).get("available", 0)
    assert (left, owed_by(harness, shop, seller)) in ((2_000, 0), (0, 6_000))


def book_clawback(harness: Harness, shop: str, amount: int, *, seller: str = SELLER) -> None:
    with harness.transactions.begin("make_claims") as work:
        make_clawbacks(
            work,
            [
                Clawback(
                    claim_id=uuid4(),
                    shop_id=shop,
                    seller_id=seller,
                    currency="CNY",
                    amount_minor=amount,
                    cause="operator",
                    reason="a race",
                    operator="ada",
                )
            ],
        )


def test_batch_does_not_lock_holds_while_awaiting_their_orders_payment_lock(harness: Harness) -> None:
    shop = harness.a_shop()
    order = held_order(harness, shop, funded=False)
    batch = (refund_requested(shop, order, {SELLER: 1_000}), order_cancelled(shop, order))
    of_order = "WHERE order_id = :order"
    with ThreadPoolExecutor(1) as pool:
        # As another worker does: first the payment, then its holds.
        with locked(
            harness.engine, f"SELECT FROM payments {of_order} FOR SHARE", order=order["order_id"]
        ) as other:
            booked = pool.submit(harness.receive_escrow_events, *batch)
            wait_for_waiters(harness.engine, 1)
            other.execute(
                text(f"SELECT FROM holds {of_order} FOR UPDATE NOWAIT"), {"order": order["order_id"]}
            )
        booked.result(TIMEOUT_SECONDS)
    assert refunded_of(harness, order) == 1_000
