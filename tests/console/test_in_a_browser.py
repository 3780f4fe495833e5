"""Operators' work in Chromium, with accessibility checks; `make test-console` adds those of every screen."""

import pytest
from playwright.sync_api import expect

from tests.console.browser import inspect, log_in, search
from tests.integration.holdfast.console.office import pages_of
from tests.workflow_support.cards import CardShop, line
from tests.workflow_support.days import today


@pytest.fixture(scope="module")
def ada(open_tab, office):
    return log_in(open_tab(office.url), office.ada)


def test_a_wrong_password_is_explained(open_tab, office):
    tab = open_tab(office.url)
    tab.get_by_label("Login").fill(office.ada.login)
    tab.get_by_label("Password").fill("wrong")
    tab.get_by_role("button", name="Log in").click()
    expect(tab.get_by_role("alert")).to_have_text("Wrong login or password.")
    inspect(tab, "login")


def test_search_finds_an_order_and_shows_where_its_money_is(ada):
    search(ada, "lantern-1001")
    expect(ada.get_by_text("frozen because a dispute is open.")).to_be_visible()


def test_orders_are_filtered_by_a_sellers_share(ada):
    ada.goto("/orders?seller=s-2")
    ada.get_by_label("Their share").select_option("frozen")
    ada.get_by_role("button", name="Filter").click()
    expect(ada.get_by_role("table").get_by_role("link", name="o-")).to_have_text(["o-1001"])
    inspect(ada, "orders-by-share")


def test_clawback_can_be_approved_only_by_a_second_operator(ada, open_tab, office):
    search(ada, "s-3")
    ada.get_by_role("link", name="Claw back").click()
    ada.get_by_label("Amount").fill("1200.5")
    ada.get_by_label("Reason").fill("Counterfeit goods, ticket 4711")
    ada.get_by_role("button", name="Review").click()
    expect(ada.get_by_text("1,200.50 EUR")).to_be_visible()
    inspect(ada, "confirm")
    ada.locator("#confirm").click()
    expect(ada.get_by_text("You cannot approve your own proposal.")).to_be_visible()
    expect(ada.locator("#approve")).to_have_count(0)

    ben = log_in(open_tab(office.url), office.ben)
    ben.get_by_role("link", name="Approve or reject proposals").click()
    inspect(ben, "approvals")
    ben.get_by_role("link", name="Review proposal").click()
    inspect(ben, "proposal")
    ben.get_by_label("Your password").fill(office.ben.password)
    ben.locator("#approve").click()
    expect(ben.get_by_role("status")).to_contain_text("approved and executed")
    ben.get_by_role("button", name="Log out").click()
    expect(ben.get_by_role("heading", name="Log in")).to_be_visible()

    ada.get_by_role("link", name="Activity").click()
    expect(ada.get_by_role("row", name="Clawback added")).to_contain_text("ben")
    inspect(ada, "activity-approved")
    ada.goto("/approvals?state=decided")
    inspect(ada, "approvals-decided")


def test_accountant_opens_the_month_on_a_page(ada, office):
    shop = CardShop(office.harness, currency="EUR", fee_bps=1_000)
    shop.deposit(150_00)
    order = shop.order(5_000_00)
    shop.settle(line("payment", order, fee=75_25))
    shop.release(order)
    shop.settle(line("chargeback", order, -300_00, fee=15_00))
    ada.goto(f"/reports?shop={shop.id}")
    ada.get_by_label("Month", exact=True).fill(f"{today():%Y-%m}")
    ada.get_by_role("button", name="Show month").click()
    expect(ada.get_by_role("row", name="Commission 470.00")).to_be_visible()
    expect(ada.get_by_role("row", name="Income less costs 379.75")).to_have_count(2)
    expect(ada.get_by_role("row", name="Closing balance 529.75")).to_be_visible()
    expect(ada.get_by_role("status")).to_contain_text("not final yet")
    inspect(ada, "month-of-a-card-shop")


@pytest.mark.release
def test_every_screen_is_accessible(ada, office):
    for name, path in pages_of(office.books).items():
        if name != "approvals":
            assert ada.goto(path).status == 200
            inspect(ada, name)
    ada.goto(pages_of(office.books)["message"])
    ada.get_by_role("button", name="Show the body").click()
    expect(ada.get_by_text("NL91…4300")).to_be_visible()
    inspect(ada, "message-body")
    assert ada.goto("/order?shop=lantern&id=none").status == 404
    inspect(ada, "not-found")


def test_a_suspense_entry_is_matched_to_its_likely_order(ada):
    ada.get_by_role("link", name="Suspense").click()
    ada.get_by_role("listitem").filter(has_text="Similar reference").get_by_role("link", name="Match").click()
    ada.get_by_label("Reason").fill("The buyer mistyped the reference")
    ada.get_by_role("button", name="Review").click()
    ada.locator("#confirm").click()
    expect(ada.get_by_role("status")).to_contain_text("o-2000")
    expect(ada.get_by_text("LANTREN-2000")).to_have_count(0)
