"""The statement's twelve bars of net sales."""

import re
from datetime import datetime, timedelta
from zoneinfo import ZoneInfo

import pytest
from playwright.sync_api import expect

from holdfast.office.sellers.clawback_commands import AddClawback
from tests.console.browser import inspect
from tests.console.seller_browser import CATALOGUES, Phone
from tests.integration.holdfast.sellers.market import Bank, Market
from tests.workflow_support.commands import execute
from tests.workflow_support.harness import Harness, database_engine
from tests.workflow_support.seller_page import serving_page
from workers.query.sellers import sales

TOTALS = "**/statement-totals?*"
NO_SALES = "€0.00"
# The newest month first.
NET_SALES = ["\N{MINUS SIGN}€190.00", "€760.00", "€380.00", NO_SALES, "€1,140.00", *[NO_SALES] * 6, "€95.00"]


def month_start(months_ago):
    now = datetime.now(ZoneInfo("Europe/Berlin"))
    year, month = divmod(now.year * 12 + now.month - 1 - months_ago, 12)
    return datetime(year, month + 1, 1, tzinfo=now.tzinfo)


@pytest.fixture(scope="module")
def market(database_url):
    with database_engine(database_url) as engine:
        market = Market(Harness(engine, bank=Bank()))
        # Half an hour into a month in Berlin, it is still the month before in UTC.
        for months_ago, amount in (
            (1, 500_00),
            (1, 300_00),
            (2, 400_00),
            (4, 1200_00),
            (11, 100_00),
            (12, 7_00),
        ):
            market.backdate(market.sell("ada", amount), month_start(months_ago) + timedelta(minutes=30))
        execute(
            market.harness, AddClawback(shop=market.shop, seller="ada", amount="190.00 EUR", why="damage")
        )
        market.sell("ada", 20_000, currency="JPY")
        market.hold("new", 89_00)
        market.sell("large", 10**13)
        yield market
        market.harness.close()


@pytest.fixture(scope="module")
def url(database_url, broker_url):
    with serving_page(database_url, broker_url) as url:
        yield url


@pytest.fixture
def visit(open_tab, url, market):
    def visit(seller="ada", language="en", **options):
        phone = Phone(open_tab, url, market.link(seller, locale=language), language, **options)
        phone.sees("balance.available")
        return phone

    return visit


def open_chart(phone, currency="EUR"):
    phone.open(f"/statement?currency={currency}", "statement.title")
    return phone.tab.get_by_role("table", name=phone.text_pattern("chart.title"))


def test_each_bar_equals_the_net_sales_of_its_months_statement(visit, monkeypatch):
    monkeypatch.setattr(sales, "_POSTINGS_A_PART", 1)
    phone = visit()
    chart = open_chart(phone)
    expect(chart.get_by_role("cell")).to_have_text(NET_SALES)
    for months_ago in (1, 4, 0):
        month = chart.get_by_role("link", name=f"{month_start(months_ago):%b %Y}")
        month.click()
        expect(month).to_have_attribute("aria-current", "true")
        net_sales = phone.tab.get_by_role("listitem").filter(has_text="Net sales")
        expect(net_sales).to_contain_text(NET_SALES[months_ago])


def test_bars_share_a_scale_and_a_loss_extends_left(visit):
    chart = open_chart(visit())
    expect(chart.get_by_role("cell")).to_have_text(NET_SALES)
    loss, gain = (chart.locator(".bar").nth(months_ago).bounding_box() for months_ago in (0, 1))
    assert gain["width"] == pytest.approx(4 * loss["width"], abs=1)
    assert loss["x"] + loss["width"] == pytest.approx(gain["x"], abs=1)


def test_the_months_follow_the_devices_time_zone(visit):
    chart = open_chart(visit(timezone_id="UTC"))
    expect(chart.get_by_role("row").filter(has_text="€1,140.00")).to_contain_text(f"{month_start(5):%b %Y}")


def test_each_currency_and_each_seller_has_its_own_bars(visit, market):
    phone = visit()
    expect(open_chart(phone).get_by_role("cell")).to_have_text(NET_SALES)
    expect(open_chart(phone, "JPY").get_by_role("cell")).to_have_text(["¥19,000", *["¥0"] * 11])
    phone.open(market.link("large"), "balance.title")
    expect(open_chart(phone).get_by_role("cell")).to_have_text(["€95,000,000,000.00", *[NO_SALES] * 11])
    phone.check("35-chart-large")


def test_a_new_seller_gets_a_message_instead_of_empty_bars(visit):
    phone = visit("new")
    chart = open_chart(phone)
    phone.sees("chart.none")
    expect(chart).to_have_count(0)
    phone.check("36-chart-new-seller")


def test_statement_is_shown_while_the_charts_totals_are_still_loading(visit):
    phone = visit()
    waiting = []
    phone.tab.route(TOTALS, lambda route: waiting.append(route))  # noqa: PLW0108 - takes no built-in
    with phone.tab.expect_request(TOTALS):
        chart = open_chart(phone)
    phone.sees("statement.closing")
    expect(chart).to_have_attribute("aria-busy", "true")
    phone.check("37-chart-loading")
    assert len(waiting) == 1
    waiting[0].fulfill(status=503)
    phone.sees("chart.failed")
    expect(chart).not_to_contain_text("€")


def test_chart_fetches_closed_months_only_once_per_tab(visit):
    phone = visit()
    expect(open_chart(phone).get_by_role("cell")).to_have_text(NET_SALES)
    phone.open("/payouts", "payouts.title")
    phone.requests.clear()
    expect(open_chart(phone).get_by_role("cell")).to_have_text(NET_SALES)
    # On the first of a month, the month before is read again too.
    assert sum("statement-totals" in request.url for request in phone.requests) in {1, 2}


@pytest.mark.parametrize("language", CATALOGUES)
def test_the_chart_is_accessible_and_fits_a_phone(visit, language):
    phone = visit(language=language)
    chart = open_chart(phone)
    expect(chart.get_by_role("cell").last).to_have_text(re.compile("95.00"))
    expect(chart.get_by_role("rowheader")).to_have_count(12)
    phone.check("34-chart")
    if language == "en":
        inspect(phone.tab, "seller-chart")
