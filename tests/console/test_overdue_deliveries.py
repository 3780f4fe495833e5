"""An order whose delivery is overdue, in the console and on the seller page."""

import pytest
from playwright.sync_api import expect

from tests.console.browser import inspect, log_in
from tests.integration.holdfast.console.chores import add_overdue_delivery
from tests.workflow_support.links import add_link, enable_page
from tests.workflow_support.seller_page import serving_page


@pytest.fixture(scope="module")
def shop(office):
    harness = office.harness
    shop = add_overdue_delivery(harness)
    harness.execute("UPDATE shops SET page_name = 'Acme' WHERE shop_id = :shop", shop=shop.id)
    enable_page(harness, shop.id)
    return shop


def test_console_leads_from_the_todo_list_to_the_undelivered_order(open_tab, office, shop):
    tab = log_in(open_tab(office.url), office.ada)
    tab.get_by_role("link", name="Follow up overdue deliveries").click()
    expect(tab.locator("tbody")).to_contain_text("100.00")
    expect(tab.get_by_role("link", name="Refund the buyer")).to_be_visible()
    inspect(tab, "todo-deliveries")
    record = tab.get_by_role("link", name="Record the delivery")
    assert "seller=s-1" in record.get_attribute("href")
    tab.get_by_role("link", name="A-1").click()
    expect(tab.locator("main")).to_contain_text("without one the money stays held")
    inspect(tab, "order-undelivered")
    tab.goto(f"/seller?id=s-1&shop={shop.id}")
    expect(tab.locator("main")).to_contain_text("After its delivery")
    inspect(tab, "seller-undelivered")


def test_seller_page_promises_no_date(open_tab, database_url, broker_url, shop):
    with serving_page(database_url, broker_url) as url:
        tab = open_tab(url, path=f"/#{add_link(shop.harness, shop.id, 's-1')}")
        row = tab.get_by_role("listitem").filter(has_text="A-1")
        expect(row).to_contain_text("delivery")
        expect(row).not_to_contain_text("expect the money")
        inspect(tab, "seller-page-undelivered")
