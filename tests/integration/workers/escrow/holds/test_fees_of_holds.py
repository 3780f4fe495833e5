"""The shop's fee is taken at the release, from the released amount, at the rate in force when it was held."""

import pytest

from tests.integration.workers.escrow.disputes.dispute_support import (
    SELLER,
    held_order,
    only_event,
    released_now,
    state_of,
)
from tests.workflow_support.books import balance
from tests.workflow_support.events import refund_requested
from tests.workflow_support.harness import Harness


@pytest.mark.parametrize(
    ("amount", "fee_bps", "fee"),
    [
        (10_000, 0, 0),
        (10_000, 250, 250),
        (10_000, 10_000, 10_000),
        # Half to even: 0.5 → 0, 1.5 → 2, 2.5 → 2, 3.5 → 4.
        (50, 100, 0),
        (150, 100, 2),
        (250, 100, 2),
        (350, 100, 4),
        # Just beside the half.
        (249, 100, 2),
        (251, 100, 3),
        (1, 5_000, 0),
        (1, 5_001, 1),
        (3, 5_000, 2),
        (10**15, 333, 33_300_000_000_000),
    ],
)
def test_a_fee_is_rounded_half_to_even(harness: Harness, amount: int, fee_bps: int, fee: int) -> None:
    shop = harness.a_shop(fee_bps=fee_bps)
    order = held_order(harness, shop, splits={SELLER: amount})
    emitted = only_event(released_now(harness, shop, order), "hold.released")
    assert (emitted.data["amount"], emitted.data["fee"]) == (amount - fee, fee)
    expected = {"available": amount - fee, "fees": fee, "received": -amount}
    assert balance(harness.engine, shop, SELLER) == {name: minor for name, minor in expected.items() if minor}


def test_fee_is_calculated_on_the_amount_left_after_refunds(harness: Harness) -> None:
    shop = harness.a_shop(fee_bps=250)
    order = held_order(harness, shop)
    harness.send_buyer_requests(refund_requested(shop, order, {SELLER: 4_000}))
    emitted = only_event(released_now(harness, shop, order), "hold.released")
    assert (emitted.data["amount"], emitted.data["fee"]) == (5_850, 150)


def test_a_refunded_order_costs_no_fee(harness: Harness) -> None:
    shop = harness.a_shop(fee_bps=250)
    order = held_order(harness, shop)
    harness.send_buyer_requests(refund_requested(shop, order, {SELLER: 10_000}))
    released_now(harness, shop, order)
    assert state_of(harness, order) == "refunded"
    assert "fees" not in balance(harness.engine, shop, SELLER)


def test_fee_is_calculated_separately_for_each_sellers_split(harness: Harness) -> None:
    shop = harness.a_shop(fee_bps=100)
    order = held_order(harness, shop, splits={"a": 150, "b": 250})
    released = [emitted.data for emitted in released_now(harness, shop, order)]
    assert {event["seller_id"]: (event["amount"], event["fee"]) for event in released} == {
        "a": (148, 2),
        "b": (248, 2),
    }
    assert balance(harness.engine, shop, "b") == {"available": 248, "fees": 2, "received": -250}


def test_order_keeps_the_terms_in_force_when_it_was_held(harness: Harness) -> None:
    shop = harness.a_shop(fee_bps=250, protection_days=3)
    before = held_order(harness, shop)
    due = "SELECT release_at FROM holds WHERE shop_id = :shop"
    release_at = harness.value(due, shop=shop)
    harness.execute("UPDATE shops SET fee_bps = 1000, protection_days = 7 WHERE shop_id = :shop", shop=shop)
    assert harness.value(due, shop=shop) == release_at
    after = held_order(harness, shop)
    assert only_event(released_now(harness, shop, before), "hold.released").data["fee"] == 250
    assert only_event(released_now(harness, shop, after), "hold.released").data["fee"] == 1_000
