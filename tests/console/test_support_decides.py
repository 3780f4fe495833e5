"""Support refunds two orders of the example shop, and decides a dispute that the shop's staff decide too."""

from concurrent.futures import ThreadPoolExecutor

import pytest
from playwright.sync_api import expect

from examples.webshop import database
from tests.console.browser import inspect, log_in
from tests.integration.webshop.running_shop import Order, running_shop


@pytest.fixture(scope="module")
def shop(office):
    with running_shop(office.harness) as shop:
        yield shop


@pytest.fixture(scope="module")
def tabs(office, open_tab):
    return [log_in(open_tab(office.url), who) for who in (office.sam, office.ben)]


def call(function, *arguments, **options):
    """The shop's client runs an event loop, and this thread has Playwright's."""
    with ThreadPoolExecutor(1) as thread:
        return thread.submit(function, *arguments, **options).result()


@pytest.fixture
def decide(office, shop, tabs):
    def decide(order, button, screen):
        """Have support propose that 20.00 of A's 60.00 go back, and finance approve."""
        sam, ben = tabs
        sam.goto(f"/order?shop={shop.holdfast.id}&id={order.id}")
        inspect(sam, f"{screen}-order")
        sam.get_by_role("link", name=button).click()
        sam.get_by_label(f"Refund from {order.seller('A')}").fill("20.00")
        sam.get_by_label("Reason").fill("It came scratched, ticket 4711")
        inspect(sam, f"{screen}-form")
        sam.get_by_role("button", name="Review").click()
        expect(sam.locator("#confirm")).to_be_visible()
        inspect(sam, f"{screen}-confirm")
        sam.locator("#confirm").click()
        sam.wait_for_url("**/proposal?id=*")
        ben.goto(sam.url)
        outcome = f"Refund 20.00 EUR to the buyer; {order.seller('A')} keeps 40.00 EUR"
        expect(ben.locator("main")).to_contain_text(outcome)
        inspect(ben, f"{screen}-proposal")
        ben.get_by_label("Your password").fill(office.ben.password)
        ben.locator("#approve").click()
        expect(ben.get_by_role("status")).to_contain_text("approved and executed")
        office.harness.relay()
        sam.goto(f"/order?shop={shop.holdfast.id}&id={order.id}")
        inspect(sam, f"{screen}-decided")

    return decide


def test_support_refunds_a_transfer_order(shop, decide):
    order = Order()
    call(shop.check_out, order, by_card=False)
    shop.exchange()
    shop.holdfast.entry(100_00, order.id)
    decide(order, "Refund the buyer", "support-transfer")
    shop.harness.fire_timers("check_refund")
    shop.release(order)
    assert shop.balances_of(order) == ((0, 36_00), (0, 36_00))
    refunds = shop.harness.execute(
        "SELECT amount_minor, state FROM refunds WHERE order_id = :id", id=order.id
    )
    assert refunds == [(20_00, "settled")]
    assert order.id not in [refund.provider_reference for refund in shop.rows(database.card_refunds)]


def test_shop_makes_the_card_refund_that_support_has_decided(shop, decide):
    order = Order()
    call(shop.sell, order)
    decide(order, "Refund the buyer", "support-card")
    shop.exchange()
    due = call(shop.http.get, "/card-refunds").json()
    [refund] = [refund for refund in due if refund["provider_reference"] == order.id]
    assert refund["amount"] == 20_00
    call(shop.http.put, f"/card-refunds/{refund['event_id']}", json={"made_as": "re_1"}).raise_for_status()
    assert refund not in call(shop.http.get, "/card-refunds").json()
    shop.report([order], "refund", -20_00)
    shop.release(order)
    assert shop.balances_of(order) == ((0, 36_00), (0, 36_00))


@pytest.mark.parametrize(("cents", "answer"), [(20_00, "accepted"), (30_00, "already_resolved")])
def test_buyer_is_refunded_once_if_support_and_the_shop_both_decide(shop, decide, caplog, cents, answer):
    order = Order()
    call(shop.sell, order)
    call(shop.complain, order, "A")
    shop.exchange()
    assert call(shop.put, order, "complaints/A/resolution", {"A": cents}) == "pending"
    decide(order, "Resolve", "support-dispute")
    shop.exchange()
    assert call(shop.put, order, "complaints/A/resolution", {"A": cents}) == answer
    listed = [row.amount for row in shop.rows(database.card_refunds) if row.provider_reference == order.id]
    assert listed == [20_00]
    shop.release(order)
    assert shop.balances_of(order) == ((0, 36_00), (0, 36_00))
    assert "CRITICAL" not in caplog.text
