"""A seller's figures and states are the same on every page that gives them the same label."""

import re

import pytest

from holdfast.office.payouts.limit_commands import ChangeSellerLimits
from holdfast.office.sellers.erasure.commands import EraseSeller
from tests.integration.holdfast.console.office import download
from tests.workflow_support.commands import execute
from tests.workflow_support.events import bank_credited, credit_data
from tests.workflow_support.shops import HandlerShop

FIGURE = re.compile(r'(?:<dt>([^<]*)</dt><dd>|<td data-label="([^"]*)" class="num">)(-?[\d,]+\.\d\d)')


def figures(browser, path):
    """Return a page's amounts, each with its label."""
    found = FIGURE.findall(browser.get(path).raise_for_status().text)
    return {(term or heading, amount) for term, heading, amount in found}


def paid_order(shop, amount):
    order = shop.order(amount)
    shop.harness.send_bank_events(bank_credited(credit_data(order)))
    return order


@pytest.fixture
def shop(office):
    return HandlerShop(office.harness, currency="EUR")


def test_seller_balances_have_the_same_labels_and_amounts_across_console_pages(office, ada, shop):
    shop.sell(**{"s-1": 9_000})
    execute(shop.harness, ChangeSellerLimits(shop=shop.id, holdback="80.00 EUR"))
    paid_order(shop, 500)
    shop.order(2_500)
    expected = {"Withdrawable": "10.00", "Held back": "80.00", "Held": "5.00", "Unpaid orders": "25.00"}
    form = f"/actions/clawback?shop={shop.id}&seller=s-1"
    assert figures(ada, form) == {("Withdrawable", "10.00"), ("Held back", "80.00")}
    proposal = ada.run(form, office.ada.password, amount="5000.00", currency="EUR", why="fraud").url
    assert ("Available now", "90.00") in figures(ada, proposal)
    for path in (f"/seller?shop={shop.id}&id=s-1", f"/sellers?shop={shop.id}", proposal):
        assert {figure for figure in figures(ada, path) if figure[0] in expected} == expected.items(), path
    of_shop = figures(ada, f"/shop?id={shop.id}")
    assert {("Available", "90.00"), ("Held plus unpaid", "30.00")} <= of_shop
    [row] = download(ada, f"/sellers.csv?shop={shop.id}")
    assert (row["available"], row["held"]) == ("90.00", "30.00")


def test_overview_and_shop_page_do_not_reuse_the_seller_pages_balance_labels(ada):
    for path in ("/", "/shop?id=lantern"):
        assert not re.findall(">(Withdrawable|Held|Unpaid orders)<", ada.get(path).raise_for_status().text)
    assert "Withdrawable" not in ada.read("/withdrawal?shop=lantern&id=w-1")


def test_seller_list_shows_unpaid_orders_per_seller_and_currency(ada, shop):
    shop.order(splits={"s-1": 100, "s-2": 200})
    shop.order(400, currency="USD")
    HandlerShop(shop.harness, currency="EUR").order(800)
    unpaid = re.findall(r'"Unpaid orders" class="num">([^<]*)', ada.get(f"/sellers?shop={shop.id}").text)
    assert unpaid == ["1.00 EUR", "4.00 USD", "2.00 EUR"]


def test_due_hold_shows_that_releases_are_paused(ada, shop):
    due, later, unpaid = (
        order["order_id"] for order in (paid_order(shop, 1), paid_order(shop, 2), shop.order())
    )
    ada.run(f"/actions/releases-pause?shop={shop.id}", shop=shop.id, why="its site is down")
    for order in (due, unpaid):
        shop.harness.pass_protection(shop.id, order)
    page = ada.read(f"/seller?shop={shop.id}&id=s-1")
    assert f"{due} releases are paused" in page
    assert f"{later} its protection period is not over" in page
    assert f"{unpaid} the bank's credit has not arrived" in page


def test_an_erased_seller_is_listed_as_erased(ada, shop):
    shop.enrol("gone", "here")
    execute(shop.harness, EraseSeller(shop=shop.id, seller="gone", why="requested"))
    assert f"gone {shop.id} Erased here {shop.id} Enrolled" in ada.read(f"/sellers?shop={shop.id}")
    assert "Password set" not in ada.read(f"/seller?shop={shop.id}&id=gone")
    [row] = download(ada, f"/sellers.csv?shop={shop.id}&state=erased")
    assert row["seller"] == "gone"
    assert row["state"] == "enrolled"
    assert row["erased_at"]
