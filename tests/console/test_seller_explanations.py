"""The seller page warns in time, stays up to date, and explains figures that seem to differ."""

import csv
import re
from decimal import Decimal

import pytest
from playwright.sync_api import expect

from tests.console.seller_browser import CATALOGUES, Phone
from tests.console.seller_steps import IBAN, review
from tests.integration.holdfast.sellers.market import Bank, Market
from tests.integration.workers.payout.bank_reports.transfer_entries import line
from tests.workflow_support.events import (
    DESTINATION,
    bank_credited,
    dispute_opened,
    fresh,
    order_data,
    order_paid,
    refund_requested,
)
from tests.workflow_support.harness import Harness, database_engine
from tests.workflow_support.seller_page import serving_page
from workers.payout.transfers.differences import BorneBy, book_difference


@pytest.fixture(scope="module")
def harness(database_url):
    with database_engine(database_url) as engine:
        harness = Harness(engine, bank=Bank())
        yield harness
        harness.close()


@pytest.fixture
def market(harness):
    market = Market(harness)
    harness.execute("UPDATE shops SET scheduled_payouts = true, refund_days = 14")
    market.enrol("ada")
    return market


@pytest.fixture(scope="module")
def url(database_url, broker_url):
    with serving_page(database_url, broker_url) as url:
        yield url


@pytest.fixture
def visit(open_tab, url, market):
    def visit(language="en"):
        phone = Phone(open_tab, url, market.link("ada", locale=language), language)
        phone.sees("balance.available")
        return phone

    return visit


def freeze(market, order):
    market.harness.send_buyer_requests(dispute_opened(market.shop, order, dispute_id=fresh("d")))


def test_first_screen_names_frozen_orders_that_its_list_does_not_show(market, visit):
    for number in range(27):
        market.hold("ada", 10_00, f"A-{number}")
    in_yen = order_data(splits={"ada": 5_000}, currency="JPY", order_id="B-yen")
    market.harness.send_orders(order_paid(market.shop, in_yen))
    freeze(market, in_yen)
    freeze(market, market.hold("ada", 20_00, "B-unpaid", is_paid=False))
    freeze(market, market.hold("ada", 30_00, "B-last", left="6 days"))
    for language in CATALOGUES:
        phone = visit(language)
        warning = phone.tab.locator(".problem").first
        expect(warning).to_be_in_viewport()
        for order_id in ("B-yen", "B-unpaid", "B-last"):
            expect(warning).to_contain_text(order_id)
        phone.check("60-frozen-named")
        phone.follow("frozen_orders.view")
        phone.sees("frozen_orders.help")
        expect(phone.tab.get_by_role("listitem")).to_have_count(3)
        phone.check("61-frozen-list")


def test_first_screen_counts_the_frozen_orders_that_it_has_no_room_to_name(market, visit):
    for number in range(12):
        freeze(market, market.hold("ada", 10_00, f"A-{number}"))
    expect(visit().tab.locator(".problem")).to_contain_text("Older frozen orders: 2.")


def test_settings_show_the_schedule_of_each_currency_even_before_its_first_sale(market, visit):
    market.sell("ada", 100_00)
    schedule = market.platform.sets_schedule("ada", interval="weekly", day=1, currency="USD")
    market.harness.send_seller_requests(schedule)
    phone = visit()
    phone.open("/settings", "settings.title")
    row = phone.tab.get_by_role("link", name="Automatic payouts")
    expect(row).to_contain_text("EUR · OffUSD · Every Monday")
    phone.check("62-schedules")
    row.click()
    phone.tab.get_by_role("link", name="USD", exact=True).click()
    expect(phone.control("schedule.stop")).to_be_visible()


def test_password_form_warns_that_a_waiting_payout_goes_to_review(market, visit):
    market.sell("ada", 100_00)
    phone = visit()
    phone.open("/password", "password.change")
    expect(phone.tab.locator("main")).not_to_contain_text("review")
    market.enrol("ada", destination_id="d-2")
    market.withdraw("ada", 20_00, destination_id="d-2")
    phone.tab.reload()
    expect(phone.tab.locator(".notice.warn")).to_contain_text(re.compile("€20.00 .* sends it to review"))
    phone.check("63-password-and-payout")


def test_balance_and_all_shown_rows_are_updated_after_show_more(market, visit):
    # An order that is nearly due makes the screen refresh every two seconds.
    market.hold("ada", 100_00, "A-first", left="50 seconds")
    for number in range(21):
        market.hold("ada", 10_00, f"A-{number}")
    phone = visit()
    orders = phone.tab.get_by_text("Order A-")
    phone.control("common.more").click()
    expect(orders).to_have_count(22)
    market.sell("ada", 200_00)
    market.hold("ada", 10_00, "A-last", left="6 days")
    expect(phone.tab.locator(".hero .amount")).to_have_text("€190.00")
    expect(orders).to_have_count(23)
    expect(phone.tab.locator("li:focus")).to_contain_text("Order A-")
    assert phone.errors == []


def test_columns_that_the_statement_names_add_up_to_its_totals(market, visit):
    refunded_early = market.hold("ada", 85_00)
    refunded_late = market.sell("ada", 249_99)
    for order, amount in ((refunded_early, 85_00), (refunded_late, 20_00)):
        market.harness.send_buyer_requests(refund_requested(market.shop, order, {"ada": amount}))
    phone = visit()
    phone.follow("statement.title")
    explanation = phone.tab.get_by_text("In the CSV file").inner_text()
    sales, refunds, _, fees, *others = re.findall(r"“(\w+)”", explanation)
    with phone.tab.expect_download() as download:
        phone.control("statement.download").click()
    rows = [*csv.DictReader(download.value.path().read_text().splitlines())]
    sums = {name: sum(Decimal(row[name] or 0) for row in rows) for name in (sales, refunds, fees, *others)}
    totals = phone.tab.locator("section", has_text="Time zone")
    expect(totals).to_contain_text(re.compile(f"€{sums[sales]}Refunds.€{sums[refunds]}Fees.€{sums[fees]}Net"))
    assert sums[sales] != sums["gross"]
    assert sums[fees] != sums["fee"]
    phone.check("64-statement-columns")


def test_payout_that_returns_in_part_explains_what_is_missing_until_the_rest_arrives(market, visit):
    market.sell("ada", 100_00)
    payout = market.withdraw("ada", 20_00)
    returned = line("transfer_return", "", market.harness.bank.submitted[-1].end_to_end_id, 17_00)
    del returned["account"]
    market.harness.send_bank_events(bank_credited(returned | {"currency": "EUR"}))
    explanation = "Only €17.00 came back. Banks have kept €3.00"
    phone = visit()
    expect(phone.tab.locator(".problem")).to_contain_text(explanation)
    phone.open(f"/payout?id={payout}", "payout.title")
    expect(phone.tab.locator(".notice")).to_contain_text(explanation)
    phone.check("65-returned-in-part")
    with market.harness.transactions.begin("book_difference") as work:
        entry = returned["statement_line"]
        book_difference(work, bank_id="sim", statement_line=entry, borne_by=BorneBy.HOUSE)
    phone.tab.reload()
    expect(phone.tab.locator(".notice")).to_contain_text("The bank sent the transfer back.")
    expect(phone.tab.locator(".notice")).not_to_contain_text("Banks have kept")


def test_account_that_is_added_twice_is_announced_and_then_told_apart(market, visit):
    market.sell("ada", 100_00)
    phone = visit()
    phone.open("/accounts/add", "accounts.add")
    phone.enter_iban("Ada M. Seller", IBAN)
    phone.sees("accounts.repeated")
    phone.check("66-account-repeated")
    market.enrol("ada", destination_id="d-2", destination=DESTINATION | {"holder_name": "Ada M. Seller"})
    names = ["DE89…3000 (1)", "DE89…3000 (2)"]
    phone.open("/accounts", "accounts.title")
    expect(phone.tab.locator(".row .title")).to_have_text(names)
    phone.check("67-accounts-alike")
    phone.open("/withdraw", "withdraw.title")
    phone.tab.get_by_role("radio", name=names[1]).check()
    phone.check("68-choose-among-alike")
    review(phone, "10")
    expect(phone.tab.locator(".facts")).to_contain_text(names[1])
