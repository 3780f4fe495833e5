"""The seller page says what a form will do, also if the state has changed since the screen was opened."""

from datetime import UTC, datetime

import pytest
from playwright.sync_api import expect

from tests.console.seller_browser import CATALOGUES, Phone
from tests.console.seller_steps import IBAN, SECRET, confirm, review
from tests.integration.holdfast.sellers.market import SECOND_ACCOUNT, Bank, Market
from tests.workflow_support.events import PASSWORD, dispute_opened, fresh
from tests.workflow_support.harness import Harness, database_engine
from tests.workflow_support.seller_page import serving_page
from workers.payout.instructions import BankStatus, TransferAnswer

WRONG_NUMBER = TransferAnswer(BankStatus.REJECTED, "AC01")
in_each_language = pytest.mark.parametrize("language", CATALOGUES)


@pytest.fixture(scope="module")
def harness(database_url):
    with database_engine(database_url) as engine:
        harness = Harness(engine, bank=Bank())
        yield harness
        harness.close()


@pytest.fixture(scope="module")
def url(database_url, broker_url):
    with serving_page(database_url, broker_url) as url:
        yield url


@pytest.fixture
def market(harness):
    """The enrolled seller `ada` has 95.00."""
    market = Market(harness)
    harness.execute("UPDATE shops SET scheduled_payouts = true WHERE shop_id = :shop", shop=market.shop)
    market.sell(market.enrol("ada"), 100_00)
    return market


@pytest.fixture
def visit(open_tab, url, market):
    phones = []

    def visit(language="en", seller="ada"):
        phone = Phone(open_tab, url, market.link(seller, locale=language), language)
        phones.append(phone)
        phone.sees("balance.title")
        return phone

    yield visit
    for phone in phones:
        phone.tab.context.close()
    assert [error for phone in phones for error in phone.errors] == []


def expire_links(market):
    market.harness.execute(
        "UPDATE seller_links SET created_at = created_at - interval '30 minutes',"
        " expires_at = expires_at - interval '30 minutes' WHERE shop_id = :shop",
        shop=market.shop,
    )


def open_confirmation(phone):
    phone.open("/withdraw", "withdraw.title")
    review(phone, "30")


def fill_password_change(phone):
    phone.open("/password", "password.change")
    phone.field("password.current").fill(PASSWORD)
    phone.choose_password(SECRET)


@in_each_language
def test_account_that_replaces_a_failed_one_is_preselected(market, visit, language):
    market.withdraw("ada", 10_00)
    market.withdraw("ada", 10_00, bank=WRONG_NUMBER)
    market.enrol("ada", destination_id="d-2", destination=SECOND_ACCOUNT)
    phone = visit(language)
    for path, title in (("/schedule/edit", "schedule.title"), ("/withdraw", "withdraw.title")):
        phone.open(path, title)
        expect(phone.tab.get_by_role("radio", name="NL91")).to_be_checked()
    phone.sees("accounts.failing")
    phone.check("80-failed-account")
    phone.tab.get_by_role("radio", name="DE89").check()
    review(phone, "10")
    phone.sees("withdraw.failing")
    phone.check("81-failed-account-chosen")


@in_each_language
def test_link_that_expires_before_the_confirmation_says_that_nothing_was_sent(market, visit, language):
    phone = visit(language)
    open_confirmation(phone)
    expire_links(market)
    confirm(phone, PASSWORD)
    phone.sees("expired.withdrawal")
    assert phone.sent == []
    phone.check("82-expired-unsent")

    phone.open(market.link("ada", locale=language), "balance.title")
    phone.open("/withdraw/confirm", "withdraw.review")
    expect(phone.tab.locator(".notice")).to_have_count(0)


def test_link_that_expires_on_another_form_says_that_nothing_was_sent(market, visit):
    phone = visit()
    fill_password_change(phone)
    expire_links(market)
    phone.tab.reload()
    phone.sees("expired.unsent")


@in_each_language
def test_link_that_expires_after_the_confirmation_says_that_it_may_take_effect(market, visit, language):
    phone = visit(language)
    open_confirmation(phone)
    with phone.tab.expect_event("requestfailed"):
        phone.tab.route("**/api/requests", lambda route: route.abort())
        confirm(phone, PASSWORD)
    expire_links(market)
    phone.tab.unroute("**/api/requests")
    phone.sees("expired.unanswered")
    expect(phone.tab.locator(".notice")).to_have_count(1)
    phone.check("83-expired-unanswered")


@in_each_language
def test_schedule_form_announces_a_payout_that_saving_starts(visit, language):
    phone = visit(language)
    phone.open("/schedule/edit", "schedule.title")
    today = datetime.now(UTC)
    warning = phone.tab.locator(".notice.warn")
    phone.field("schedule.weekly_day").select_option(str((today.isoweekday() + 1) % 7 + 1))
    phone.sees("schedule.first_payday")
    expect(warning).to_have_count(0)
    phone.check("84-first-payday")
    phone.field("schedule.weekly_day").select_option(str(today.isoweekday()))
    expect(warning).to_contain_text("95")
    phone.check("85-pays-now")
    phone.control("schedule.monthly", "radio").check()
    phone.field("schedule.monthly_day").select_option(str(today.day))
    phone.sees("schedule.pays_now")
    phone.control("schedule.daily", "radio").check()
    phone.sees("schedule.pays_now")


def test_schedule_form_announces_money_that_arrived_while_it_was_open(market, visit):
    market.withdraw("ada", 95_00)
    phone = visit()
    phone.open("/schedule/edit", "schedule.title")
    phone.control("schedule.daily", "radio").check()
    phone.sees("schedule.due_today")
    market.sell("ada", 200_00)
    phone.submit("schedule.save", PASSWORD)
    expect(phone.tab.locator(".notice.warn")).to_contain_text("€190.00")
    assert phone.sent == []


@in_each_language
def test_password_form_shows_new_warnings_before_it_sends(market, visit, language):
    phone = visit(language)
    fill_password_change(phone)
    market.harness.send_seller_requests(market.platform.sets_schedule("ada", currency="EUR"))
    market.enrol("ada", destination_id="d-2")
    market.withdraw("ada", 20_00, destination_id="d-2")
    phone.control("password.change").click()
    phone.sees("password.effects_on_payout")
    phone.sees("password.effects_on_schedule")
    assert phone.sent == []
    phone.check("86-new-warnings")
    with phone.tab.expect_request("**/api/requests"):
        phone.tab.route("**/api/requests", lambda route: route.abort())
        phone.control("password.change").click()


def test_account_that_another_tab_has_added_is_announced_before_it_is_sent(market, visit):
    phone = visit()
    phone.open("/accounts/add", "accounts.add")
    phone.enter_iban("Ada Seller", SECOND_ACCOUNT["iban"])
    phone.sees("account.check")
    market.enrol("ada", destination_id="d-2", destination=SECOND_ACCOUNT)
    phone.submit("accounts.add", PASSWORD)
    phone.sees("accounts.repeated")
    assert phone.sent == []


@in_each_language
def test_second_set_up_form_is_not_sent(market, visit, language):
    phone = visit(language, "new")
    phone.open("/enrol", "enrol.title")
    phone.enter_iban("Ada Seller", IBAN)
    phone.choose_password(SECRET)
    market.enrol("new")
    phone.control("enrol.submit").click()
    phone.sees("outdated.enrolled")
    assert phone.sent == []
    phone.check("87-already-set-up")


def test_set_up_form_is_not_sent_while_another_tabs_is_being_processed(market, visit):
    phone = visit(seller="new")
    phone.open("/enrol", "enrol.title")
    phone.enter_iban("Ada Seller", IBAN)
    phone.choose_password(SECRET)
    market.harness.book_seller_requests(market.platform.enrols("new"))
    phone.control("enrol.submit").click()
    phone.sees("unanswered.earlier")
    assert phone.sent == []


def test_withdrawal_is_not_sent_with_a_password_that_was_changed_meanwhile(market, visit):
    phone = visit()
    open_confirmation(phone)
    market.harness.send_seller_requests(market.platform.changes_password("ada", old=PASSWORD, new=SECRET))
    confirm(phone, PASSWORD)
    phone.sees("outdated.credentials")
    assert phone.sent == []


def test_amount_is_checked_against_the_present_balance(market, visit):
    phone = visit()
    phone.open("/withdraw", "withdraw.title")
    market.sell("ada", 100_00)
    review(phone, "150")


@pytest.mark.parametrize(("path", "title"), [("/frozen", "frozen_orders.title"), ("/unpaid", "unpaid.title")])
def test_list_of_orders_is_refreshed(market, visit, path, title):
    phone = visit()
    phone.tab.clock.install()
    # Otherwise the first screen's real timer would outlive that screen.
    phone.tab.reload()
    phone.sees("balance.available")
    phone.open(path, title)
    order = market.hold("ada", 10_00, "A-late", is_paid=False)
    market.harness.send_buyer_requests(dispute_opened(market.shop, order, dispute_id=fresh("d")))
    phone.tab.clock.run_for(15_000)
    expect(phone.tab.get_by_role("listitem")).to_contain_text("A-late")
