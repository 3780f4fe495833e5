"""Disputes: a complaint freezes what is still held of its order."""

import pytest

from tests.integration.workers.escrow.disputes.dispute_support import (
    SELLER,
    dispute_state,
    disputed,
    held_order,
    hold_that_is,
    make_due,
    only_event,
    refunded_of,
    released_now,
    resolved,
    state_of,
    types,
)
from tests.workflow_support.events import (
    bank_credited,
    credit_data,
    dispute_opened,
    dispute_resolved,
    fresh,
    order_data,
    order_paid,
    refund_requested,
)
from tests.workflow_support.harness import DAY_SECONDS, Harness
from workers.escrow.intake import receive_escrow_events
from workers.payment.orders import handlers as payment
from workers.relay.reconciler import report_manual_reviews

TWO_SELLERS = {"a": 6_000, "b": 4_000}


def test_a_dispute_freezes_every_open_hold_of_its_order(harness: Harness) -> None:
    shop = harness.a_shop()
    order = held_order(harness, shop, splits=TWO_SELLERS)
    emitted = harness.send_buyer_requests(dispute_opened(shop, order, dispute_id=fresh("d")))
    assert types(emitted) == ["dispute.accepted", "hold.frozen", "hold.frozen"]
    assert [state_of(harness, order, seller) for seller in TWO_SELLERS] == ["frozen", "frozen"]
    assert {event.data["amount"] for event in emitted if event.type == "hold.frozen"} == {6_000, 4_000}


def test_a_dispute_freezes_only_the_sellers_that_it_names(harness: Harness) -> None:
    shop = harness.a_shop()
    order = held_order(harness, shop, splits=TWO_SELLERS)
    disputed(harness, shop, order, seller_ids=["b"])
    assert [state_of(harness, order, seller) for seller in TWO_SELLERS] == ["held", "frozen"]
    released_now(harness, shop, order)
    assert [state_of(harness, order, seller) for seller in TWO_SELLERS] == ["released", "frozen"]


def test_dispute_freezes_the_remaining_hold_after_another_sellers_release(harness: Harness) -> None:
    shop = harness.a_shop()
    order = held_order(harness, shop, splits=TWO_SELLERS)
    disputed(harness, shop, order, seller_ids=["b"])
    released_now(harness, shop, order)
    emitted = harness.send_buyer_requests(dispute_opened(shop, order, dispute_id=fresh("d")))
    assert only_event(emitted, "hold.frozen").data["seller_id"] == "b"
    assert [state_of(harness, order, seller) for seller in TWO_SELLERS] == ["released", "frozen"]


def test_dispute_freezes_an_unfunded_order(harness: Harness) -> None:
    shop = harness.a_shop()
    order = held_order(harness, shop, funded=False)
    disputed(harness, shop, order)
    assert state_of(harness, order) == "frozen"


def test_a_dispute_of_an_unknown_order_is_refused(harness: Harness) -> None:
    shop = harness.a_shop()
    [emitted] = harness.send_buyer_requests(
        dispute_opened(shop, {"order_id": "nobody's"}, dispute_id=fresh("d"))
    )
    assert (emitted.type, emitted.data["reason"]) == ("dispute.rejected", "unknown_order")


def test_dispute_of_another_shops_order_is_refused_as_unknown(harness: Harness) -> None:
    order = held_order(harness, harness.a_shop())
    [emitted] = harness.send_buyer_requests(dispute_opened(harness.a_shop(), order, dispute_id=fresh("d")))
    assert emitted.data["reason"] == "unknown_order"
    assert state_of(harness, order) == "held"


def test_a_dispute_that_names_an_unknown_seller_freezes_nothing(harness: Harness) -> None:
    shop = harness.a_shop()
    order = held_order(harness, shop)
    [emitted] = harness.send_buyer_requests(
        dispute_opened(shop, order, dispute_id=fresh("d"), seller_ids=[SELLER, "stranger"])
    )
    assert (emitted.type, emitted.data["reason"]) == ("dispute.rejected", "unknown_seller")
    assert state_of(harness, order) == "held"


@pytest.mark.parametrize("state", ["released", "refunded"])
def test_dispute_of_a_released_or_refunded_hold_is_refused(harness: Harness, state: str) -> None:
    shop = harness.a_shop()
    order, _ = hold_that_is(harness, shop, state)
    [emitted] = harness.send_buyer_requests(dispute_opened(shop, order, dispute_id=fresh("d")))
    assert (emitted.type, emitted.data["reason"]) == ("dispute.rejected", "not_refundable")
    assert state_of(harness, order) == state


def test_repeated_dispute_gets_its_first_answer_with_the_same_event_id(harness: Harness) -> None:
    shop = harness.a_shop()
    order = held_order(harness, shop)
    dispute_id = fresh("d")
    event_id = fresh("e")
    first = harness.send_buyer_requests(dispute_opened(shop, order, dispute_id=dispute_id, event_id=event_id))
    same_event = harness.send_buyer_requests(
        dispute_opened(shop, order, dispute_id=dispute_id, event_id=event_id)
    )
    same_content = harness.send_buyer_requests(dispute_opened(shop, order, dispute_id=dispute_id))
    assert same_event == same_content[:1] == [only_event(first, "dispute.accepted")]
    assert "asked_again_by" in same_content[1].data


def test_repeating_a_rejected_dispute_returns_the_same_rejection(harness: Harness) -> None:
    """
    A rejection is final for its dispute id. The exception is a rejection for an unknown order,
    which test_books_from_events.py covers.
    """
    shop = harness.a_shop()
    order = harness.released_order(shop)
    dispute_id = fresh("d")
    first = harness.send_buyer_requests(dispute_opened(shop, order, dispute_id=dispute_id))
    assert [event.type for event in first] == ["dispute.rejected"]
    assert harness.send_buyer_requests(dispute_opened(shop, order, dispute_id=dispute_id))[:1] == first
    assert state_of(harness, order) == "released"


def test_a_known_dispute_id_with_other_content_is_a_conflict(harness: Harness) -> None:
    shop = harness.a_shop()
    order = held_order(harness, shop)
    other = held_order(harness, shop)
    dispute_id = disputed(harness, shop, order)
    [emitted] = harness.send_buyer_requests(
        dispute_opened(shop, other, dispute_id=dispute_id, event_id="again")
    )
    assert (emitted.type, emitted.data["reason"]) == ("dispute.rejected", "conflicting_duplicate")
    assert (emitted.data["event_id"], emitted.data["detail"]) == (
        "again",
        f"dispute_id {dispute_id} was already received with different order_id",
    )
    assert state_of(harness, other) == "held"


def test_a_suspended_shops_dispute_stops_the_release(harness: Harness) -> None:
    shop = harness.a_shop()
    order = held_order(harness, shop)
    emitted = harness.send_buyer_requests(dispute_opened(shop, order, dispute_id=fresh("d"), active=False))
    assert sorted(event.type for event in emitted) == ["dispute.accepted", "hold.frozen"]
    harness.pass_protection(shop, order["order_id"])
    harness.fire_timers()
    assert state_of(harness, order) == "frozen"


def test_a_suspended_shops_dispute_waits_for_its_queued_order(harness: Harness) -> None:
    shop = harness.a_shop()
    with harness.backlog("payment.intake"):
        dispute = dispute_opened(shop, order_data(), dispute_id=fresh("d"), active=False)
        assert harness.send_buyer_requests(dispute) == []
    harness.execute("DELETE FROM pending_events WHERE event_id = :id", id=dispute.envelope.id)


def test_dispute_of_an_order_not_yet_held_is_retried(harness: Harness) -> None:
    shop = harness.a_shop()
    order = order_data()
    payment.receive_orders(harness.transactions, [order_paid(shop, order)])
    event = dispute_opened(shop, order, dispute_id=fresh("d"))
    assert [deferral.event for deferral in receive_escrow_events(harness.transactions, [event])] == [event]
    assert harness.value("SELECT count(*) FROM inbox WHERE event_id = :id", id=event.envelope.id) == 0
    harness.run()
    assert "dispute.accepted" in types(harness.send_buyer_requests(event))
    assert state_of(harness, order) == "frozen"


@pytest.mark.parametrize("when", ["early", "due", "unfunded", "charged back"])
def test_timer_leaves_a_frozen_hold_alone(harness: Harness, when: str) -> None:
    shop = harness.a_shop()
    order, _ = hold_that_is(harness, shop, "frozen", funded=when != "unfunded")
    if when == "charged back":
        harness.send_bank_events(bank_credited(credit_data(order)))
    if when != "early":
        make_due(harness, shop, order)
    assert harness.fire_timers("release_hold") == []
    assert state_of(harness, order) == "frozen"
    assert [row for row in harness.delayed if row.command == "release_hold"] == []


def test_a_credit_leaves_a_frozen_hold_frozen(harness: Harness) -> None:
    shop = harness.a_shop()
    order = held_order(harness, shop, funded=False)
    disputed(harness, shop, order)
    make_due(harness, shop, order)
    assert types(harness.send_bank_events(bank_credited(credit_data(order)))) == ["order.funded"]
    assert state_of(harness, order) == "frozen"


def test_a_hold_with_two_disputes_stays_frozen_until_both_have_ended(harness: Harness) -> None:
    shop = harness.a_shop()
    order = held_order(harness, shop)
    first = disputed(harness, shop, order)
    second = disputed(harness, shop, order)
    make_due(harness, shop, order)
    assert types(resolved(harness, shop, first)) == ["dispute.accepted"]
    assert state_of(harness, order) == "frozen"
    assert types(resolved(harness, shop, second)) == ["dispute.accepted", "hold.released", "hold.unfrozen"]


def test_dispute_refund_and_resolution_in_one_batch_are_handled_in_order(harness: Harness) -> None:
    shop = harness.a_shop()
    order = held_order(harness, shop)
    dispute_id = fresh("d")
    emitted = harness.send_buyer_requests(
        dispute_opened(shop, order, dispute_id=dispute_id),
        refund_requested(shop, order, {SELLER: 1_000}),
        dispute_resolved(shop, dispute_id, {SELLER: 2_000}),
        dispute_resolved(shop, dispute_id, {SELLER: 9_000}),
    )
    assert [event.data["reason"] for event in emitted if event.type == "dispute.rejected"] == [
        "conflicting_duplicate"
    ]
    assert state_of(harness, order) == "held"
    assert refunded_of(harness, order) == 3_000


def test_invalid_dispute_does_not_affect_the_others_in_its_batch(harness: Harness) -> None:
    shop = harness.a_shop()
    order = held_order(harness, shop)
    emitted = harness.send_buyer_requests(
        dispute_opened(shop, {"order_id": "nobody's"}, dispute_id=fresh("d")),
        dispute_opened(shop, order, dispute_id=fresh("d")),
        dispute_resolved(shop, fresh("d")),
    )
    assert types(emitted) == ["dispute.accepted", "dispute.rejected", "dispute.rejected", "hold.frozen"]


def test_schema_violation_is_rejected_with_the_dispute_id(harness: Harness) -> None:
    shop = harness.a_shop()
    order = held_order(harness, shop)
    [emitted] = harness.send_buyer_requests(dispute_opened(shop, order, dispute_id="d-odd", reason=""))
    assert (emitted.type, emitted.data["reason"], emitted.data["dispute_id"]) == (
        "dispute.rejected",
        "invalid_data",
        "d-odd",
    )


def test_unresolved_dispute_raises_an_alert_and_stays_open(harness: Harness) -> None:
    shop = harness.a_shop()
    order = held_order(harness, shop)
    dispute_id = disputed(harness, shop, order)
    before = report_manual_reviews(harness.transactions, dispute_alarm_seconds=30 * DAY_SECONDS)
    harness.execute(
        "UPDATE disputes SET opened_at = opened_at - interval '31 days' WHERE dispute_id = :id",
        id=dispute_id,
    )
    assert report_manual_reviews(harness.transactions, dispute_alarm_seconds=30 * DAY_SECONDS) == before + 1
    assert dispute_state(harness, dispute_id) == "open"
    assert state_of(harness, order) == "frozen"
