"""Who gets the money in a shop with the going-live page's terms, on a clock that the test steps."""

import logging
import re
from datetime import UTC, datetime, timedelta
from unittest.mock import patch

import pytest

from examples.webshop import consumer, outbox
from holdfast_client import InvalidData, Unavailable
from tests.integration.webshop.running_shop import Order, running_shop
from tests.integration.workers.escrow.lifecycle_support import clock, engine
from tests.manual.root_shell import read_terms

__all__ = ["clock", "engine"]

ORDERED_AT = datetime(2035, 3, 1, tzinfo=UTC)
# A seller's held and released money. A has sold for 60.00 and B for 40.00, and the commission is 10%.
A_HELD = (6_000, 0)
A_PAID = (0, 5_400)
B_HELD = (4_000, 0)
B_PAID = (0, 3_600)
REFUNDED = (0, 0)


@pytest.fixture
def shop(harness, clock, holdfast, topology):
    clock.set(ORDERED_AT)
    with running_shop(harness) as shop:
        # A new shop has seven days, unlike the harness's.
        updated = holdfast("shop", "update", shop.holdfast.id, "--protection-days=7", *read_terms())
        assert updated.exit_code == 0
        yield shop


@pytest.fixture
def go_to_day(shop, clock):
    def go_to(day):
        clock.set(ORDERED_AT + timedelta(days=day, seconds=1))
        shop.harness.fire_timers("release_hold")
        shop.exchange()

    return go_to


@pytest.fixture
def order(shop):
    """An order whose transfer has yet to arrive."""
    order = Order()
    shop.check_out(order, by_card=False)
    shop.exchange()
    return order


def pay(shop, order):
    shop.holdfast.entry(10_000, order.id)
    shop.exchange()


def confirm(shop, order, seller, confirmed_by, *, is_last_parcel=True):
    path = f"/orders/{order.id}/deliveries/{order.seller(seller)}"
    response = shop.http.put(path, json={"confirmed_by": confirmed_by, "is_last_parcel": is_last_parcel})
    shop.exchange()
    return response


def get_money_back_from_a(shop, order):
    shop.complain(order, "A")
    shop.exchange()
    shop.put(order, "complaints/A/resolution", {"A": 6_000})
    shop.exchange()


def alerts(caplog):
    return [record.getMessage() for record in caplog.records if record.levelno == logging.CRITICAL]


def test_buyer_can_still_dispute_a_parcel_that_took_ten_days(shop, order, go_to_day):
    pay(shop, order)
    go_to_day(10)
    confirm(shop, order, "A", "carrier")
    confirm(shop, order, "B", "buyer")
    go_to_day(16)
    get_money_back_from_a(shop, order)
    assert shop.ships(order) == "B"
    go_to_day(18)
    assert shop.balances_of(order) == (REFUNDED, B_PAID)


def test_delivery_starts_the_protection_period_only_for_the_seller_who_delivered(shop, order, go_to_day):
    pay(shop, order)
    assert confirm(shop, order, "A", "carrier").json() == {"holdfast": "pending"}
    assert confirm(shop, order, "A", "buyer").json() == {"holdfast": "accepted"}
    go_to_day(7)
    assert shop.balances_of(order) == (A_PAID, B_HELD)


def test_protection_period_starts_with_the_sellers_last_parcel(shop, order, go_to_day):
    pay(shop, order)
    assert confirm(shop, order, "A", "carrier", is_last_parcel=False).json() == {"holdfast": "not_reported"}
    go_to_day(10)
    assert shop.balances_of(order) == (A_HELD, B_HELD)
    confirm(shop, order, "A", "carrier")
    go_to_day(17)
    assert shop.balances_of(order) == (A_PAID, B_HELD)


def test_delivery_confirmed_by_the_seller_does_not_start_the_protection_period(shop, order, go_to_day):
    pay(shop, order)
    response = confirm(shop, order, "A", "seller")
    go_to_day(400)
    assert shop.balances_of(order) == (A_HELD, B_HELD)
    assert response.status_code == 400


def test_protection_period_starts_at_funding_if_delivery_came_first(shop, order, go_to_day):
    confirm(shop, order, "A", "carrier")
    go_to_day(8)
    pay(shop, order)
    go_to_day(14)
    assert shop.balances_of(order) == (A_HELD, B_HELD)
    go_to_day(15)
    assert shop.balances_of(order) == (A_PAID, B_HELD)


def test_card_orders_protection_period_starts_at_delivery_even_before_settlement(shop, go_to_day):
    order = Order()
    shop.check_out(order)
    confirm(shop, order, "A", "carrier")
    go_to_day(5)
    shop.report([order], "payment", 10_000)
    go_to_day(7)
    assert shop.balances_of(order) == (A_PAID, B_HELD)


def test_trial_order_is_released_three_days_after_its_delivery(shop, go_to_day):
    order = Order()
    cart = {"order_id": order.id, "buyer_id": "b-1", "splits": order.parts({"A": 6_000, "B": 4_000})}
    shop.http.post("/orders", json=cart | {"protection_days": 3}).raise_for_status()
    shop.exchange()
    pay(shop, order)
    confirm(shop, order, "A", "buyer")
    go_to_day(3)
    assert shop.balances_of(order) == (A_PAID, B_HELD)


def test_refund_stays_in_the_outbox_until_holdfast_has_answered_its_order(shop, monkeypatch):
    monkeypatch.setattr(outbox, "LEASE_SECONDS", 0)
    order = Order()
    shop.check_out(order)
    assert shop.put(order, "refunds/r-1", {"A": 6_000}) == "pending"
    publish = shop.publish

    def lose_the_order(type_, data, **options):
        if type_ == "order.paid":
            raise Unavailable
        publish(type_, data, **options)

    with patch.object(shop, "publish", lose_the_order):
        outbox.publish_due(shop.engine, shop)
    shop.exchange()
    assert shop.balances_of(order) == (REFUNDED, B_HELD)


def test_dispute_is_sent_without_waiting_for_holdfasts_answer_to_its_order(shop):
    order = Order()
    shop.check_out(order)
    with patch.object(consumer, "handle"):
        shop.exchange()
        shop.complain(order, "A")
        shop.exchange()
    assert shop.harness.value("SELECT count(*) FROM disputes WHERE order_id = :id", id=order.id) == 1


def test_dispute_filed_before_holdfast_has_booked_its_order_is_recorded_once(shop, monkeypatch):
    monkeypatch.setattr(outbox, "RETRY_SECONDS", 0)
    order = Order()
    shop.check_out(order)
    shop.complain(order, "A")
    shop.exchange()
    assert shop.harness.value("SELECT count(*) FROM disputes WHERE order_id = :id", id=order.id) == 1


def test_rejected_dispute_raises_an_alert(shop, order, go_to_day, caplog):
    pay(shop, order)
    confirm(shop, order, "A", "carrier")
    go_to_day(7)
    shop.complain(order, "A")
    shop.exchange()
    [alert] = alerts(caplog)
    assert re.search(f"{order.id}.*not_refundable", alert)


@pytest.mark.parametrize("reason", ["", "x" * 201, "a\0b"], ids=["empty", "long", "control character"])
def test_complaint_in_any_wording_keeps_the_sellers_money_held(shop, order, go_to_day, reason):
    pay(shop, order)
    shop.complain(order, "A", reason)
    confirm(shop, order, "A", "carrier")
    confirm(shop, order, "B", "carrier")
    go_to_day(7)
    assert shop.balances_of(order) == (A_HELD, B_PAID)


def test_invalid_dispute_raises_an_alert_while_the_money_is_held(shop, order, caplog):
    pay(shop, order)
    shop.complain(order, "A")
    with patch.object(shop, "publish", side_effect=InvalidData("reason: too long")):
        shop.exchange()
    [alert] = alerts(caplog)
    assert re.search(f"{order.id}.*invalid_data", alert)
    assert shop.balances_of(order) == (A_HELD, B_HELD)
