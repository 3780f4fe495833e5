"""A frozen order's pages show the freeze first, both to its seller and to operators."""

import re

import pytest
from playwright.sync_api import expect

from tests.console.browser import inspect, log_in
from tests.console.seller_browser import CATALOGUES, Phone
from tests.workflow_support.cards import CardShop, line
from tests.workflow_support.links import add_link, enable_page
from tests.workflow_support.seller_page import serving_page
from tests.workflow_support.shops import start_periods_at_delivery

REASONS = {"A-2": "frozen.card_refund", "A-4": "frozen.card_dispute"}


def _a_shop(office):
    shop = CardShop(office.harness, currency="EUR", fee_bps=1_000)
    office.harness.execute("UPDATE shops SET page_name = 'Acme' WHERE shop_id = :shop", shop=shop.id)
    enable_page(office.harness, shop.id)
    return shop


@pytest.fixture(scope="module")
def shop(office):
    """A-1 is released and partly charged back. The others await their settlement, and A-4 its delivery."""
    shop = _a_shop(office)
    released = shop.order(100_00, order_id="A-1")
    shop.settle(line("payment", released))
    shop.release(released)
    shop.settle(line("chargeback", released, -30_00))
    shop.notify(shop.order(50_00, order_id="A-2"), "re_1", "refund refunded", 50_00)
    shop.order(20_00, order_id="A-3")
    start_periods_at_delivery(office.harness, shop.id)
    shop.notify(shop.order(80_00, order_id="A-4"), "dp_1", "dispute open", 80_00)
    return shop


@pytest.fixture(scope="module")
def url(database_url, broker_url):
    with serving_page(database_url, broker_url) as url:
        yield url


@pytest.mark.parametrize("language", CATALOGUES)
def test_frozen_order_shows_the_freeze_reason_instead_of_a_release_date(open_tab, url, shop, language):
    catalogue = CATALOGUES[language]
    phone = Phone(open_tab, url, add_link(shop.harness, shop.id, "s-1", locale=language), language)
    phone.sees("hold.card_from")
    for order_id, reason in REASONS.items():
        state = phone.tab.get_by_role("listitem").filter(has_text=order_id).locator(".what .detail > span")
        expect(state.first).to_have_text(catalogue["hold.frozen"] + catalogue[reason])
    phone.check("33-frozen-orders")


def test_seller_page_excludes_frozen_money_from_the_amount_the_seller_will_get(open_tab, url, shop):
    tab = open_tab(url, path=f"/#{add_link(shop.harness, shop.id, 's-1')}")
    expect(tab.get_by_text("€117.00 is frozen")).to_be_visible()
    expect(tab.get_by_text("you will get €18.00, which is €20.00 less €2.00 in fees")).to_be_visible()
    inspect(tab, "seller-frozen-orders")


def test_seller_page_names_the_released_order_whose_card_refund_is_held_back(open_tab, url, office):
    shop = _a_shop(office)
    order = shop.order(100_00, order_id="B-1")
    shop.settle(line("payment", order))
    shop.release(order)
    shop.notify(order, "re_2", "refund refunded", 40_00)
    tab = open_tab(url, path=f"/#{add_link(shop.harness, shop.id, 's-1')}")
    row = tab.get_by_role("listitem").filter(has_text=CATALOGUES["en"]["balance.expected_loss"])
    expect(row).to_contain_text(re.compile("Orders: B-1.*€36.00"))
    inspect(tab, "seller-expected-loss")


def test_statement_shows_a_chargeback_as_reversal_returned_fee_and_net_amount(open_tab, url, shop):
    phone = Phone(open_tab, url, add_link(shop.harness, shop.id, "s-1"))
    phone.follow("statement.title")
    reversal = phone.tab.get_by_role("listitem").filter(has_text=CATALOGUES["en"]["deduction.chargeback"])
    expect(reversal).to_contain_text(re.compile("Reversal .€30.00Fee .€3.00.€27.00"))


def test_the_consoles_pages_of_card_cases_are_accessible(open_tab, office, shop):
    tab = log_in(open_tab(office.url), office.ada)
    for name, path, text in (
        ("order-card-refund", "/order?id=A-2&", "The order is frozen because card refund re_1"),
        ("order-card-dispute", "/order?id=A-4&", "The order is frozen because card dispute dp_1"),
        ("order-chargeback", "/order?id=A-1&", "the seller's part of the chargeback, 27.00 EUR"),
        ("seller-with-freezes", "/seller?id=s-1&", "130.00 EUR of the held money is frozen"),
        ("orders-with-freezes", "/orders?", "Frozen for a card refund"),
        ("disputes-with-freezes", "/disputes?", "Freeze for card refund re_1"),
    ):
        tab.goto(f"{path}shop={shop.id}")
        expect(tab.locator("main")).to_contain_text(text)
        inspect(tab, name)
    office.harness.execute(
        "UPDATE disputes SET opened_at = now() - interval '31 days' WHERE case_id = 're_1'"
    )
    tab.goto("/todo?kind=disputes")
    expect(tab.get_by_role("link", name="End the freeze")).to_be_visible()
    inspect(tab, "overdue-freeze")


def test_operator_follows_a_loss_without_a_seller_to_its_assignment(open_tab, office):
    shop = CardShop(office.harness, currency="EUR")
    order = shop.order(splits={"a": 60_00, "b": 40_00})
    shop.settle(line("payment", order), line("chargeback", order, -40_00))
    tab = log_in(open_tab(office.url), office.ada)
    tab.get_by_role("link", name="Find out whose card losses these are").click()
    expect(tab.locator("main")).to_contain_text("no notice has reported it")
    inspect(tab, "unnamed-losses")
    tab.get_by_role("link", name="Assign").click()
    tab.get_by_label("Case", exact=True).fill("dp_1")
    tab.get_by_label("Take from b").fill("40.00")
    tab.get_by_label("Reason").fill("the shop has named b")
    inspect(tab, "assign-unnamed-loss")
    tab.get_by_role("button", name="Review").click()
    expect(tab.locator("main")).to_contain_text("40.00 EUR from b")
