"""How a dispute's resolution divides the money, and what happens to the frozen holds."""

import pytest

from tests.integration.workers.escrow.disputes.dispute_support import (
    SELLER,
    dispute_state,
    disputed,
    held_order,
    hold_that_is,
    make_due,
    only_event,
    refund_state,
    refunded_of,
    released_now,
    resolved,
    state_of,
    types,
)
from tests.workflow_support.books import balance
from tests.workflow_support.events import (
    bank_credited,
    credit_data,
    dispute_opened,
    dispute_resolved,
    fresh,
)
from tests.workflow_support.harness import DAY_SECONDS, Harness

TWO_SELLERS = {"a": 6_000, "b": 4_000}


def test_hold_whose_dispute_the_seller_wins_early_is_released_only_when_due(harness: Harness) -> None:
    shop = harness.a_shop(protection_days=3)
    order = held_order(harness, shop)
    dispute_id = disputed(harness, shop, order)
    harness.fire_timers()
    emitted = resolved(harness, shop, dispute_id)
    assert types(emitted) == ["dispute.accepted", "hold.unfrozen"]
    assert only_event(emitted, "hold.unfrozen").data["amount"] == 10_000
    [timer] = [row for row in harness.delayed if row.command == "release_hold"]
    assert 3 * DAY_SECONDS * 1000 - 60_000 < timer.delay_ms <= 3 * DAY_SECONDS * 1000
    assert harness.fire_timers("release_hold") == []
    assert state_of(harness, order) == "held"
    assert types(released_now(harness, shop, order)) == ["hold.released"]


def test_dispute_won_by_the_seller_after_the_due_time_releases_immediately(harness: Harness) -> None:
    shop = harness.a_shop()
    order = held_order(harness, shop)
    dispute_id = disputed(harness, shop, order)
    released_now(harness, shop, order)
    assert types(resolved(harness, shop, dispute_id)) == [
        "dispute.accepted",
        "hold.released",
        "hold.unfrozen",
    ]
    assert balance(harness.engine, shop, SELLER)["available"] == 10_000


def test_unfrozen_hold_still_waits_for_the_credit(harness: Harness) -> None:
    shop = harness.a_shop()
    order = held_order(harness, shop, funded=False)
    dispute_id = disputed(harness, shop, order)
    make_due(harness, shop, order)
    assert types(resolved(harness, shop, dispute_id)) == ["dispute.accepted", "hold.unfrozen"]
    assert state_of(harness, order) == "held"
    assert types(harness.send_bank_events(bank_credited(credit_data(order)))) == [
        "hold.released",
        "order.funded",
    ]


def test_dispute_won_by_the_buyer_is_refunded_in_full(harness: Harness) -> None:
    shop = harness.a_shop(fee_bps=500)
    order = held_order(harness, shop)
    dispute_id = disputed(harness, shop, order)
    emitted = resolved(harness, shop, dispute_id, {SELLER: 10_000})
    assert types(emitted) == ["dispute.accepted", "hold.refunded", "refund.settled"]
    assert only_event(emitted, "hold.refunded").data["dispute_id"] == dispute_id
    assert state_of(harness, order) == "refunded"
    assert refund_state(harness, dispute_id) == "settled"
    # The whole payment went back to the buyer: no fee, and nothing for the seller.
    assert balance(harness.engine, shop, SELLER) == {"received": -10_000, "bank_cash": 10_000}


def test_split_resolution_refunds_a_part_and_releases_the_remainder(harness: Harness) -> None:
    shop = harness.a_shop()
    order = held_order(harness, shop)
    dispute_id = disputed(harness, shop, order)
    released_now(harness, shop, order)
    emitted = resolved(harness, shop, dispute_id, {SELLER: 3_000})
    assert types(emitted) == [
        "dispute.accepted",
        "hold.refunded",
        "hold.released",
        "hold.unfrozen",
        "refund.settled",
    ]
    assert only_event(emitted, "hold.refunded").data["amount"] == 3_000
    assert (
        only_event(emitted, "hold.released").data["amount"]
        == only_event(emitted, "hold.unfrozen").data["amount"]
        == 7_000
    )


def test_resolution_decides_each_sellers_hold_separately(harness: Harness) -> None:
    shop = harness.a_shop()
    order = held_order(harness, shop, splits=TWO_SELLERS)
    dispute_id = disputed(harness, shop, order)
    resolved(harness, shop, dispute_id, {"a": 6_000})
    assert [state_of(harness, order, seller) for seller in TWO_SELLERS] == ["refunded", "held"]


@pytest.mark.parametrize(
    ("refunds", "reason"),
    [
        ({SELLER: 10_001}, "not_refundable"),
        ({"stranger": 1}, "unknown_seller"),
        ({SELLER: 1, "stranger": 1}, "unknown_seller"),
    ],
)
def test_a_refused_resolution_leaves_its_dispute_open(
    harness: Harness, refunds: dict[str, int], reason: str
) -> None:
    shop = harness.a_shop()
    order = held_order(harness, shop)
    dispute_id = disputed(harness, shop, order)
    event = dispute_resolved(shop, dispute_id, refunds)
    [emitted] = harness.send_buyer_requests(event)
    assert (emitted.type, emitted.data["reason"]) == ("dispute.rejected", reason)
    assert dispute_state(harness, dispute_id) == "open"
    assert state_of(harness, order) == "frozen"
    assert refunded_of(harness, order) == 0
    assert harness.send_buyer_requests(event) == [emitted]
    assert types(resolved(harness, shop, dispute_id)) == ["dispute.accepted", "hold.unfrozen"]


def test_resolution_cannot_refund_a_seller_outside_its_dispute(harness: Harness) -> None:
    shop = harness.a_shop()
    order = held_order(harness, shop, splits=TWO_SELLERS)
    dispute_id = disputed(harness, shop, order, seller_ids=["b"])
    [emitted] = resolved(harness, shop, dispute_id, {"a": 1})
    assert emitted.data["reason"] == "unknown_seller"
    assert refunded_of(harness, order, "a") == 0


def test_a_resolution_takes_nothing_from_a_released_hold(harness: Harness) -> None:
    """
    The dispute froze only seller B's hold. Seller A's hold was already released, so the resolution
    cannot refund from it.
    """
    shop = harness.a_shop()
    order = held_order(harness, shop, splits=TWO_SELLERS)
    first = disputed(harness, shop, order, seller_ids=["b"])
    released_now(harness, shop, order)
    second = disputed(harness, shop, order)
    for refunds in ({"a": 1}, {"a": 6_000}):
        [emitted] = resolved(harness, shop, second, refunds)
        assert emitted.data["reason"] == "unknown_seller"
    resolved(harness, shop, second)
    assert [state_of(harness, order, seller) for seller in TWO_SELLERS] == ["released", "frozen"]
    resolved(harness, shop, first)
    assert state_of(harness, order, "b") == "released"


def test_a_resolution_of_an_unknown_dispute_is_refused(harness: Harness) -> None:
    shop = harness.a_shop()
    order = held_order(harness, shop)
    for refunds in ({}, {SELLER: 1}, {SELLER: 10_000}):
        [emitted] = resolved(harness, shop, fresh("d"), refunds)
        assert (emitted.type, emitted.data["reason"]) == ("dispute.rejected", "unknown_order")
    assert state_of(harness, order) == "held"
    assert refunded_of(harness, order) == 0


def test_resolution_that_arrived_before_its_dispute_can_be_resent(harness: Harness) -> None:
    """Message order is not guaranteed, so an early resolution must not use up the dispute's id."""
    shop = harness.a_shop()
    order = held_order(harness, shop)
    dispute_id = fresh("d")
    resolved(harness, shop, dispute_id)
    harness.send_buyer_requests(dispute_opened(shop, order, dispute_id=dispute_id))
    assert types(resolved(harness, shop, dispute_id)) == ["dispute.accepted", "hold.unfrozen"]


def test_a_repeated_resolution_gets_its_first_answer_and_moves_nothing(harness: Harness) -> None:
    shop = harness.a_shop()
    order = held_order(harness, shop)
    dispute_id = disputed(harness, shop, order)
    event = dispute_resolved(shop, dispute_id, {SELLER: 4_000})
    first = only_event(harness.send_buyer_requests(event), "dispute.accepted")
    assert harness.send_buyer_requests(event) == [first]
    assert resolved(harness, shop, dispute_id, {SELLER: 4_000})[:1] == [first]
    assert refunded_of(harness, order) == 4_000


def test_a_second_resolution_with_other_content_is_a_conflict(harness: Harness) -> None:
    shop = harness.a_shop()
    order = held_order(harness, shop)
    dispute_id = disputed(harness, shop, order)
    resolved(harness, shop, dispute_id)
    [emitted] = resolved(harness, shop, dispute_id, {SELLER: 10_000})
    assert (emitted.type, emitted.data["reason"]) == ("dispute.rejected", "conflicting_duplicate")
    assert state_of(harness, order) == "held"
    assert refunded_of(harness, order) == 0


def test_a_dispute_that_was_refused_cannot_be_resolved(harness: Harness) -> None:
    shop = harness.a_shop()
    order, _ = hold_that_is(harness, shop, "released")
    dispute_id = fresh("d")
    harness.send_buyer_requests(dispute_opened(shop, order, dispute_id=dispute_id))
    [emitted] = resolved(harness, shop, dispute_id, {SELLER: 1})
    assert (emitted.type, emitted.data["reason"]) == ("dispute.rejected", "already_resolved")


def test_suspended_shops_resolution_is_rejected_until_it_is_active_again(harness: Harness) -> None:
    """
    A suspended shop's keys may be stolen, so its resolutions must move no money to the buyer or the
    seller.
    """
    shop = harness.a_shop()
    order = held_order(harness, shop)
    dispute_id = disputed(harness, shop, order)
    for refunds in ({}, {SELLER: 10_000}):
        [emitted] = harness.send_buyer_requests(dispute_resolved(shop, dispute_id, refunds, active=False))
        assert (emitted.type, emitted.data["reason"]) == ("dispute.rejected", "shop_suspended")
    assert dispute_state(harness, dispute_id) == "open"
    assert state_of(harness, order) == "frozen"
    assert "dispute.accepted" in types(resolved(harness, shop, dispute_id))


def test_resolutions_of_two_disputes_cannot_exceed_the_hold_together(harness: Harness) -> None:
    shop = harness.a_shop()
    order = held_order(harness, shop)
    first = disputed(harness, shop, order)
    second = disputed(harness, shop, order)
    resolved(harness, shop, first, {SELLER: 7_000})
    [emitted] = resolved(harness, shop, second, {SELLER: 3_001})
    assert emitted.data["reason"] == "not_refundable"
    assert dispute_state(harness, second) == "open"
    resolved(harness, shop, second, {SELLER: 3_000})
    assert state_of(harness, order) == "refunded"


@pytest.mark.parametrize(
    ("refunds", "answer"),
    [({}, "dispute.accepted"), ({SELLER: 1}, "dispute.rejected"), ({SELLER: 10_000}, "dispute.rejected")],
)
def test_resolution_cannot_refund_a_hold_that_is_already_refunded(
    harness: Harness, refunds: dict[str, int], answer: str
) -> None:
    shop = harness.a_shop()
    order, dispute_id = hold_that_is(harness, shop, "refunded")
    assert types(resolved(harness, shop, dispute_id, refunds)) == [answer]
    assert state_of(harness, order) == "refunded"
    assert refunded_of(harness, order) == 10_000
