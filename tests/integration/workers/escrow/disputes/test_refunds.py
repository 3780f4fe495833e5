"""Refunds: what is still held can go back to the buyer, in parts, and never twice."""

import pytest
from msgspec import structs

from tests.integration.workers.escrow.disputes.dispute_support import (
    SELLER,
    disputed,
    held_order,
    hold_that_is,
    make_due,
    only_event,
    refund_state,
    refunded_of,
    released_now,
    state_of,
    types,
)
from tests.workflow_support.books import balance
from tests.workflow_support.events import (
    bank_credited,
    credit_data,
    fresh,
    order_data,
    order_paid,
    refund_requested,
)
from tests.workflow_support.harness import Harness
from workers.escrow.intake import receive_escrow_events
from workers.payment.orders import handlers as payment

TWO_SELLERS = {"a": 6_000, "b": 4_000}


@pytest.mark.parametrize("state", ["held", "frozen"])
def test_a_full_refund_empties_the_hold(harness: Harness, state: str) -> None:
    shop = harness.a_shop(fee_bps=500)
    order, _ = hold_that_is(harness, shop, state)
    refund_id = fresh("r")
    emitted = harness.send_buyer_requests(
        refund_requested(shop, order, {SELLER: 10_000}, refund_id=refund_id)
    )
    assert types(emitted) == ["hold.refunded", "refund.accepted", "refund.settled"]
    assert (
        only_event(emitted, "hold.refunded").data["amount"],
        only_event(emitted, "hold.refunded").data["refund_id"],
    ) == (
        10_000,
        refund_id,
    )
    assert state_of(harness, order) == "refunded"
    assert balance(harness.engine, shop, SELLER) == {"received": -10_000, "bank_cash": 10_000}


@pytest.mark.parametrize("state", ["held", "frozen"])
def test_partial_refund_reduces_the_hold_and_keeps_its_state(harness: Harness, state: str) -> None:
    shop = harness.a_shop()
    order, _ = hold_that_is(harness, shop, state)
    harness.send_buyer_requests(refund_requested(shop, order, {SELLER: 3_000}))
    assert state_of(harness, order) == state
    assert refunded_of(harness, order) == 3_000
    assert balance(harness.engine, shop, SELLER)["held"] == 7_000


def test_unrefunded_remainder_is_released_when_due(harness: Harness) -> None:
    shop = harness.a_shop()
    order = held_order(harness, shop)
    harness.send_buyer_requests(refund_requested(shop, order, {SELLER: 3_000}))
    assert only_event(released_now(harness, shop, order), "hold.released").data["amount"] == 7_000


def test_several_refunds_cannot_exceed_the_hold_together(harness: Harness) -> None:
    shop = harness.a_shop()
    order = held_order(harness, shop)
    for amount in (3_333, 3_333):
        harness.send_buyer_requests(refund_requested(shop, order, {SELLER: amount}))
    [emitted] = harness.send_buyer_requests(refund_requested(shop, order, {SELLER: 3_335}))
    assert (emitted.type, emitted.data["reason"]) == ("refund.rejected", "not_refundable")
    harness.send_buyer_requests(refund_requested(shop, order, {SELLER: 3_334}))
    assert state_of(harness, order) == "refunded"


@pytest.mark.parametrize("state", ["held", "frozen"])
def test_a_refund_of_more_than_is_held_is_refused(harness: Harness, state: str) -> None:
    shop = harness.a_shop()
    order, _ = hold_that_is(harness, shop, state)
    [emitted] = harness.send_buyer_requests(refund_requested(shop, order, {SELLER: 10_001}))
    assert (emitted.type, emitted.data["reason"]) == ("refund.rejected", "not_refundable")
    assert state_of(harness, order) == state
    assert refunded_of(harness, order) == 0


@pytest.mark.parametrize("amount", [1, 10_000, 10_001])
@pytest.mark.parametrize("state", ["released", "refunded"])
def test_refund_of_a_released_or_refunded_hold_is_refused(harness: Harness, state: str, amount: int) -> None:
    shop = harness.a_shop()
    order, _ = hold_that_is(harness, shop, state)
    before = balance(harness.engine, shop, SELLER)
    [emitted] = harness.send_buyer_requests(refund_requested(shop, order, {SELLER: amount}))
    assert (emitted.type, emitted.data["reason"]) == ("refund.rejected", "not_refundable")
    assert balance(harness.engine, shop, SELLER) == before


def test_a_refund_of_several_sellers_is_all_or_nothing(harness: Harness) -> None:
    shop = harness.a_shop()
    order = held_order(harness, shop, splits=TWO_SELLERS)
    [emitted] = harness.send_buyer_requests(refund_requested(shop, order, {"a": 6_000, "b": 4_001}))
    assert emitted.data["reason"] == "not_refundable"
    assert refunded_of(harness, order, "a") == 0
    emitted = harness.send_buyer_requests(refund_requested(shop, order, {"a": 6_000, "b": 1_000}))
    assert types(emitted) == ["hold.refunded", "hold.refunded", "refund.accepted", "refund.settled"]
    assert [state_of(harness, order, seller) for seller in TWO_SELLERS] == ["refunded", "held"]


def test_a_refund_that_names_an_unknown_seller_takes_nothing(harness: Harness) -> None:
    shop = harness.a_shop()
    order = held_order(harness, shop)
    [emitted] = harness.send_buyer_requests(refund_requested(shop, order, {SELLER: 1, "stranger": 1}))
    assert (emitted.type, emitted.data["reason"]) == ("refund.rejected", "unknown_seller")
    assert refunded_of(harness, order) == 0


def test_a_refund_of_an_unknown_order_is_refused(harness: Harness) -> None:
    [emitted] = harness.send_buyer_requests(
        refund_requested(harness.a_shop(), {"order_id": "nobody's"}, {SELLER: 1})
    )
    assert (emitted.type, emitted.data["reason"]) == ("refund.rejected", "unknown_order")


def test_suspended_shops_refund_is_rejected(harness: Harness) -> None:
    shop = harness.a_shop()
    order = held_order(harness, shop)
    [emitted] = harness.send_buyer_requests(refund_requested(shop, order, {SELLER: 1}, active=False))
    assert (emitted.type, emitted.data["reason"]) == ("refund.rejected", "shop_suspended")
    assert refunded_of(harness, order) == 0


def test_refund_of_an_order_not_yet_held_is_retried(harness: Harness) -> None:
    shop = harness.a_shop()
    order = order_data()
    payment.receive_orders(harness.transactions, [order_paid(shop, order)])
    event = refund_requested(shop, order, {SELLER: 10_000})
    assert [deferral.event for deferral in receive_escrow_events(harness.transactions, [event])] == [event]
    assert harness.value("SELECT count(*) FROM inbox WHERE event_id = :id", id=event.envelope.id) == 0
    harness.run()
    assert types(harness.send_buyer_requests(event)) == ["hold.refunded", "refund.accepted"]


def test_a_repeated_refund_gets_its_first_answer_and_moves_nothing(harness: Harness) -> None:
    shop = harness.a_shop()
    order = held_order(harness, shop)
    refund_id = fresh("r")
    event_id = fresh("e")
    first = harness.send_buyer_requests(
        refund_requested(shop, order, {SELLER: 4_000}, refund_id=refund_id, event_id=event_id)
    )
    same_event = harness.send_buyer_requests(
        refund_requested(shop, order, {SELLER: 4_000}, refund_id=refund_id, event_id=event_id)
    )
    same_content = harness.send_buyer_requests(
        refund_requested(shop, order, {SELLER: 4_000}, refund_id=refund_id)
    )
    assert same_event == same_content[:1] == [only_event(first, "refund.accepted")]
    assert refunded_of(harness, order) == 4_000


def test_a_refused_refund_stays_refused(harness: Harness) -> None:
    shop = harness.a_shop()
    order = order_data()
    refund_id = fresh("r")
    first = harness.send_buyer_requests(refund_requested(shop, order, {SELLER: 1}, refund_id=refund_id))
    harness.send_orders(order_paid(shop, order))
    assert (
        harness.send_buyer_requests(refund_requested(shop, order, {SELLER: 1}, refund_id=refund_id))[:1]
        == first
    )
    assert refunded_of(harness, order) == 0


def test_a_known_refund_id_with_other_content_is_a_conflict(harness: Harness) -> None:
    shop = harness.a_shop()
    order = held_order(harness, shop)
    refund_id = fresh("r")
    harness.send_buyer_requests(refund_requested(shop, order, {SELLER: 1}, refund_id=refund_id))
    [emitted] = harness.send_buyer_requests(refund_requested(shop, order, {SELLER: 2}, refund_id=refund_id))
    assert (emitted.type, emitted.data["reason"]) == ("refund.rejected", "conflicting_duplicate")
    assert emitted.data["detail"] == f"refund_id {refund_id} was already received with different refunds"
    assert refunded_of(harness, order) == 1


def test_refunds_in_one_batch_cannot_exceed_the_hold_together(harness: Harness) -> None:
    shop = harness.a_shop()
    order = held_order(harness, shop)
    emitted = harness.send_buyer_requests(
        *[refund_requested(shop, order, {SELLER: 4_000}) for _ in range(3)],
        refund_requested(shop, {"order_id": "nobody's"}, {SELLER: 1}),
    )
    assert types(emitted).count("refund.accepted") == types(emitted).count("refund.rejected") == 2
    assert refunded_of(harness, order) == 8_000


def test_refund_may_have_the_same_id_as_a_dispute(harness: Harness) -> None:
    shop = harness.a_shop()
    order = held_order(harness, shop)
    dispute_id = disputed(harness, shop, order)
    emitted = harness.send_buyer_requests(refund_requested(shop, order, {SELLER: 1}, refund_id=dispute_id))
    assert "refund.accepted" in types(emitted)


@pytest.mark.parametrize("funding", ["confirmed", "announced"])
def test_a_refund_of_an_unconfirmed_order_waits_for_the_credit(harness: Harness, funding: str) -> None:
    """Money that has not arrived cannot be refunded, even if the shop's funding policy is `announced`."""
    shop = harness.a_shop(funding=funding)
    order = held_order(harness, shop, funded=False)
    refund_id = fresh("r")
    emitted = harness.send_buyer_requests(
        refund_requested(shop, order, {SELLER: 10_000}, refund_id=refund_id)
    )
    assert types(emitted) == ["hold.refunded", "refund.accepted"]
    assert refund_state(harness, refund_id) == "waiting"
    assert balance(harness.engine, shop, SELLER) == {"received": -10_000, "refundable": 10_000}
    emitted = harness.send_bank_events(bank_credited(credit_data(order)))
    assert types(emitted) == ["order.funded", "refund.settled"]
    assert refund_state(harness, refund_id) == "settled"


@pytest.mark.parametrize("when", ["early", "due", "unfunded"])
@pytest.mark.parametrize("state", ["released", "refunded"])
def test_release_timer_does_not_change_a_released_or_refunded_hold(
    harness: Harness, state: str, when: str
) -> None:
    """
    A released hold is always past its due time, so the `early` and `due` cases differ only for a
    refunded hold.
    """
    shop = harness.a_shop(funding="announced")
    order, _ = hold_that_is(harness, shop, state, funded=when != "unfunded")
    if when != "early" and state == "refunded":
        make_due(harness, shop, order)
    before = balance(harness.engine, shop, SELLER)
    [hold] = harness.execute("SELECT hold_id FROM holds WHERE order_id = :order", order=order["order_id"])
    harness.release(hold.hold_id)
    assert harness.emitted == []
    assert state_of(harness, order) == state
    assert balance(harness.engine, shop, SELLER) == before


@pytest.mark.parametrize("state", ["held", "frozen", "released", "refunded"])
def test_repeated_hold_command_changes_nothing_in_any_state(harness: Harness, state: str) -> None:
    shop = harness.a_shop()
    order, _ = hold_that_is(harness, shop, state)
    before = balance(harness.engine, shop, SELLER)
    payment_id = harness.value("SELECT payment_id FROM payments WHERE order_id = :o", o=order["order_id"])
    harness.hold(payment_id)
    assert harness.emitted == []
    assert state_of(harness, order) == state
    assert balance(harness.engine, shop, SELLER) == before


@pytest.mark.parametrize("state", ["held", "frozen", "released", "refunded"])
def test_suspending_a_shop_does_not_affect_its_existing_holds(harness: Harness, state: str) -> None:
    """
    A suspended shop's sellers and buyers keep what they were promised, so an open hold is still
    released when due.
    """
    shop = harness.a_shop()
    order, _ = hold_that_is(harness, shop, state)
    harness.execute("UPDATE shops SET state = 'suspended' WHERE shop_id = :shop", shop=shop)
    assert state_of(harness, order) == state
    if state == "held":
        assert types(released_now(harness, shop, order)) == ["hold.released"]
    else:
        assert released_now(harness, shop, order) == []
        assert state_of(harness, order) == state


def test_during_a_replay_an_unknown_orders_refund_is_deferred_if_new_and_rejected_if_replayed(harness):
    shop = harness.a_shop()
    event = refund_requested(shop, order_data(), {SELLER: 10_000})
    harness.execute(
        "INSERT INTO replays (since, reached_at, asked_by, why) VALUES (now(), now(), 'ada', 'x')"
    )
    try:
        assert harness.send_buyer_requests(event) == []
        [answer] = harness.send_buyer_requests(structs.replace(event, is_replayed=True))
    finally:
        harness.execute("DELETE FROM replays")
    assert (answer.type, answer.data["reason"]) == ("refund.rejected", "unknown_order")
