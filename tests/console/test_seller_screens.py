"""Every screen of the seller page in each language, and what the script does without the workers."""

import re
from datetime import UTC, datetime, timedelta
from zoneinfo import ZoneInfo

import pytest
from playwright.sync_api import expect

from holdfast.office.cards.commands import AddProvider
from holdfast.office.sellers.clawback_commands import AddClawback
from holdfast.office.sellers.erasure.commands import EraseSeller
from tests.console.browser import inspect
from tests.console.seller_browser import CATALOGUES, PHONE, Phone
from tests.integration.holdfast.sellers.market import SECOND_ACCOUNT, Bank, Market
from tests.workflow_support.banks import PENDING, REJECTED
from tests.workflow_support.commands import execute
from tests.workflow_support.events import (
    WRONG_PASSWORD,
    dispute_opened,
    fresh,
    order_data,
    order_paid,
    order_postponed,
    refund_requested,
)
from tests.workflow_support.harness import Harness, database_engine
from tests.workflow_support.seller_page import serving_page
from tests.workflow_support.shops import start_periods_at_delivery
from workers.payout.instructions import BankStatus, TransferAnswer
from workers.query.sellers import sales

PAID = "page-5f1c0a7be2d94c6f8a3b7d10e4c29a56"


@pytest.fixture(scope="module")
def market(database_url):
    with database_engine(database_url) as engine:
        market = Market(Harness(engine, bank=Bank()))
        fill(market)
        yield market
        market.harness.close()


def fill(market):
    market.harness.execute("UPDATE shops SET scheduled_payouts = true")
    market.enrol("ada")
    market.limit("ada", 100_000)
    market.set_terms("ada", minimum=1_000, holdback=5_000)
    market.sell("ada", 48_000, "A-10231")
    market.withdraw("ada", 40_000)
    for number, amount in enumerate((12_900, 64_000, 8_950)):
        market.sell("ada", amount, f"A-1024{number}")
    market.withdraw("ada", 75_000, withdrawal_id=PAID)
    market.sell("ada", 310_000, "A-10255")
    market.withdraw("ada", 20_000, withdrawal_id="failed", bank=TransferAnswer(BankStatus.REJECTED, "AC06"))
    market.withdraw("ada", 25_000, withdrawal_id="sent", bank=PENDING)
    market.withdraw("ada", 120_000, withdrawal_id="review")
    market.enrol("ada", destination_id="d-2", destination=SECOND_ACCOUNT)
    market.withdraw("ada", 15_000, withdrawal_id="cooling", destination_id="d-2")
    market.hold("ada", 18_900, "A-10261", left="26 hours")
    market.hold("ada", 7_450, "A-10266", left="3 days 2 hours")
    market.hold("ada", 32_000, "A-10270", left="6 days 5 hours", is_paid=False)
    disputed = market.hold("ada", 4_990, "A-10263", left="2 days")
    market.harness.send_buyer_requests(dispute_opened(market.shop, disputed, dispute_id=fresh("d")))
    weekly = {"interval": "weekly", "day": 5, "currency": "EUR"}
    market.sell(market.enrol("ended"), 10_000)
    market.harness.send_seller_requests(
        *(market.platform.sets_schedule(seller, **weekly) for seller in ("ada", "ended"))
    )
    market.harness.send_seller_requests(market.platform.removes_destination("ended", "d-1"))
    market.sell(market.enrol("closed"), 10_000)
    market.harness.send_seller_requests(market.platform.sets_schedule("closed", **weekly))
    market.withdraw("closed", 1_000, bank=REJECTED)
    market.harness.execute("UPDATE sellers SET password_reset_until = now() WHERE seller_id = 'closed'")
    market.hold("new", 8_900, "A-10271", left="5 days")
    execute(market.harness, EraseSeller(shop=market.shop, seller=market.enrol("erased"), why="asked for it"))
    market.sell(market.enrol("locked"), 10**13)
    market.sell("locked", 25_000, currency="JPY")
    market.hold("locked", 10**12, "<b>" + "W" * 61)
    for _ in range(5):
        market.withdraw("locked", 100, password=WRONG_PASSWORD)


@pytest.fixture(scope="module")
def url(database_url, broker_url):
    with serving_page(database_url, broker_url) as url:
        yield url


SCREENS = {
    "02-payouts": ("/payouts", "payouts.title", "state.cooling_off"),
    "03-payout-paid": (f"/payout?id={PAID}", "payout.title", "payout.carried"),
    "04-payout-failed": ("/payout?id=failed", "payout.title", "state.failed"),
    "05-payout-waiting": ("/payout?id=cooling", "payout.title", "state.cooling_off_help"),
    "06-statement": ("/statement", "statement.title", "statement.commission"),
    "06-unpaid": ("/unpaid", "unpaid.title", "hold.from_if_paid"),
    "07-settings": ("/settings", "settings.title", "settings.link"),
    "08-accounts": ("/accounts", "accounts.title", "accounts.cooling"),
    "09-account-add": ("/accounts/add", "accounts.add", "account.holder_help"),
    "10-account-remove": ("/accounts/remove?id=d-2", "accounts.remove_title", "accounts.remove_effects"),
    "11-password": ("/password", "password.change", "forgot.title"),
    "11-forgot": ("/forgot", "forgot.title", "forgot.identity"),
    "12-schedule": ("/schedule", "schedule.title", "schedule.every_week"),
    "13-schedule-edit": ("/schedule/edit", "schedule.title", "schedule.password_help"),
    "14-withdraw": ("/withdraw", "withdraw.title", "withdraw.range"),
}
AMOUNTS = {"en": "€1,234.50", "de": "1.234,50\xa0€", "zh": "€1,234.50"}


@pytest.mark.parametrize("language", CATALOGUES)
def test_every_screen_is_accessible_and_fits_a_phone(open_tab, url, market, language):
    phone = Phone(open_tab, url, market.link("ada", locale=language), language)
    phone.sees("frozen.dispute")
    phone.check("01-balance")
    for name, (path, title, text) in SCREENS.items():
        phone.open(path, title)
        phone.sees(text)
        phone.check(name)
    for typed, refusal in (
        ("x", "withdraw.bad_amount"),
        ("9999", "refusal.insufficient_funds"),
        ("9", "refusal.below_minimum"),
    ):
        phone.field("withdraw.amount").fill(typed)
        phone.control("common.continue").click()
        phone.sees(refusal)
    phone.check("15-below-minimum")
    phone.field("withdraw.amount").fill("1234,5")
    # It was added after the payout to DE89 had failed.
    expect(phone.tab.get_by_role("radio", name="NL91")).to_be_checked()
    phone.control("common.continue").click()
    phone.sees("withdraw.cooling_off")
    assert phone.tab.locator(".summary .amount").text_content() == AMOUNTS[language]
    phone.check("16-confirm")
    check_other_sellers(phone, market, language)


def check_other_sellers(phone, market, language):
    """Follow further links in the same tab."""
    phone.open(market.link("new", locale=language), "balance.title")
    phone.check("20-first-visit")
    phone.open("/enrol", "enrol.title")
    phone.check("21-enrol")
    phone.tab.locator("summary").click()
    phone.enter_iban("Ada Seller", "DE89 3704 0044 0532 0130 01")
    phone.sees("account.bad_iban")
    phone.check("22-enrol-mistake")
    phone.enter_iban("Ada Seller", "DE89 3704 0044 0532 0130 00")
    phone.sees("account.check")
    phone.check("22-enrol-confirm")
    phone.open(market.link("ended", locale=language), "balance.title")
    phone.open("/schedule", "schedule.title")
    phone.sees("schedule.ended.destination_removed")
    phone.check("17-schedule-ended")
    phone.open(market.link("closed", locale=language), "balance.title")
    phone.sees("notice.reset_lapsed")
    phone.check("27-several-problems")
    for path, title, text in (
        ("/schedule", "schedule.title", "schedule.ended.destination_closed"),
        ("/withdraw", "withdraw.title", "accounts.needed"),
        ("/accounts", "accounts.title", "accounts.closed"),
    ):
        phone.open(path, title)
        phone.sees(text)
    phone.check("26-account-closed")
    strict = Market(market.harness)
    strict.sell(strict.enrol("ada"), 10_000)
    market.harness.execute(
        "UPDATE shops SET verification_since = now() WHERE shop_id = :shop", shop=strict.shop
    )
    phone.open(strict.link("ada", locale=language), "balance.title")
    phone.sees("notice.not_verified")
    phone.check("18-not-verified")
    phone.open(market.link("erased", locale=language), "balance.title")
    phone.sees("notice.erased")
    phone.check("19-erased")
    phone.open(market.link("nobody", locale=language), "balance.title")
    phone.sees("balance.none")
    phone.check("23-no-sales")
    phone.open(market.link("locked", locale=language), "balance.title")
    phone.sees("notice.locked")
    expect(phone.tab.get_by_text("<b>WWW")).to_be_visible()
    phone.check("24-locked-and-large")
    market.harness.execute(
        "UPDATE seller_links SET created_at = created_at - interval '29 minutes 59 seconds',"
        " expires_at = expires_at - interval '29 minutes 59 seconds' WHERE seller_id = 'locked'"
    )
    phone.tab.reload()
    phone.sees("expired.title")
    assert "€" not in phone.tab.content()
    phone.check("25-expired")


@pytest.mark.parametrize(
    ("link", "browser", "language", "amount"),
    [
        ({}, "de-DE", "de", "84,55 €"),
        ({"locale": "fr-FR"}, "de-DE", "en", "84,55 €"),
        ({"locale": "de_DE"}, "en-US", "de", "84,55 €"),
        ({"locale": "zh_CN"}, "de-DE", "zh", "€84.55"),
        ({"locale": "xx_1"}, "de-DE", "en", "€84.55"),
        ({}, "pt-BR", "en", "€ 84,55"),
        ({"locale": "de-AT"}, "en-US", "de", "€ 84,55"),
    ],
)
def test_page_language_comes_from_the_link_or_else_from_the_browser(
    open_tab, url, market, *, link, browser, language, amount
):
    phone = Phone(open_tab, url, market.link("new", **link), language, locale=browser)
    phone.sees("balance.available")
    expect(phone.tab.locator(".hero dd").first).to_have_text(amount)


@pytest.mark.parametrize(
    ("locale", "date"), [("pt_BR", "5 de mar. de 2026"), ("fr", "5 mars 2026"), ("fa-IR", "5 مارس 2026")]
)
def test_untranslated_locale_gets_local_dates_and_amounts_that_the_form_can_parse(
    open_tab, url, market, locale, date
):
    phone = Phone(open_tab, url, market.link("ada", locale=locale))
    phone.sees("balance.available")
    shown = phone.tab.evaluate("""async () => {
        const { day, decimalMark, plainAmount } = await import("/static/words.js");
        const { parseAmount } = await import("/static/parsing.js");
        const unit = { currency: "EUR", digits: 2 };
        return [day("2026-03-05T12:00Z"), parseAmount(plainAmount(123456789, unit), unit, decimalMark())];
    }""")
    assert shown == [date, 123_456_789]


def test_a_payout_shows_the_reference_that_the_bank_got(open_tab, url, market):
    own = Market(market.harness)
    own.sell(own.enrol("ada"), 10_000)
    payout = own.withdraw("ada", 7_900)
    phone = Phone(open_tab, url, own.link("ada", locale="pt-BR"))
    phone.sees("balance.available")
    phone.open(f"/payout?id={payout}", "payout.title")
    fact = phone.tab.locator(
        ".facts div", has=phone.tab.get_by_text(phone.text_pattern("payout.bank_reference"))
    )
    expect(fact.locator("dd")).to_have_text(market.harness.bank.submitted[-1].end_to_end_id)
    phone.check("26-bank-reference")


def test_a_delayed_release_and_a_holdback_show_their_dates(open_tab, url, market):
    delayed = Market(market.harness)
    delayed.sell(delayed.enrol("ada"), 500_000)
    delayed.hold("ada", 18_900, "A-20001", left="1 hour")
    for statement in (
        "INSERT INTO outages VALUES (:shop, now() - interval '2 hours', now(), now() + interval '2 hours')",
        "INSERT INTO withdrawal_terms VALUES (:shop, '', 'EUR', NULL, NULL, 1000, 30)",
    ):
        market.harness.execute(statement, shop=delayed.shop)
    phone = Phone(open_tab, url, delayed.link("ada"))
    phone.sees("hold.from_after_interruption")
    expect(phone.tab.get_by_text("keeps 10% of your net sales for 30 days")).to_be_visible()
    phone.check("28-delayed-release")


def test_the_page_is_accessible_on_a_desktop(open_tab, url, market):
    tab = open_tab(url, path=f"/#{market.link('ada')}")
    expect(tab.get_by_text("Order A-10261")).to_be_visible()
    inspect(tab, "seller-balance")


def test_a_statement_is_downloaded(open_tab, url, market):
    phone = Phone(open_tab, url, market.link("ada"))
    phone.follow("statement.title")
    with phone.tab.expect_download() as download:
        phone.control("statement.download").click()
    assert re.fullmatch(r"statement-EUR-\d{4}-\d\d\.csv", download.value.suggested_filename)
    assert ",released,A-10231,,456.00,456.00,EUR," in download.value.path().read_text()


def test_abandoned_orders_are_listed_separately_and_refunds_are_on_the_statement(open_tab, url, market):
    harness = market.harness
    shop = market.shop
    market.enrol("busy")
    for number in range(21):
        market.hold("busy", 67_09, f"B-{number}", is_paid=False)
    for order_id, amount in (("R-1", 30_00), ("R-2", 100_00)):
        order = market.hold("busy", 100_00, order_id)
        harness.send_buyer_requests(refund_requested(shop, order, {"busy": amount}))
    harness.pass_protection(shop, "R-1")
    harness.release(harness.value("SELECT hold_id FROM holds WHERE order_id = 'R-1'"))
    market.hold("busy", 129_00, "P-1")
    execute(harness, AddProvider(name="cards", shop=shop, format="generic"))
    card = {"order_id": "P-2", "currency": "EUR", "provider": "cards", "provider_reference": "pi_1"}
    harness.send_orders(order_paid(shop, order_data(splits={"busy": 60_00}, **card)))
    phone = Phone(open_tab, url, market.link("busy"))
    phone.sees("hold.card_from")
    expect(phone.tab.locator(".hero dd").first).to_have_text("€179.55")
    expect(phone.tab.get_by_text("Order B-")).to_have_count(0)
    phone.check("29-abandoned-orders")
    phone.tab.get_by_role("link", name="€1,338.54").click()
    phone.control("common.more").click()
    expect(phone.tab.get_by_text("Order B-")).to_have_count(21)
    phone.open("/statement", "statement.title")
    for figures in ("Sale.*€100.00Refund .€30.00Fee .€3.50", "in full.*€100.00Refund .€100.00"):
        expect(phone.tab.get_by_text(re.compile(figures))).to_be_visible()
    phone.check("29-refunded-orders")


@pytest.fixture(scope="module")
def explained(market):
    """A seller with a refunded, a postponed and a card order on hold, and two deductions."""
    own = Market(market.harness)
    harness = own.harness
    shop = own.shop
    harness.execute("UPDATE shops SET refund_days = 14 WHERE shop_id = :shop", shop=shop)
    own.sell(own.enrol("ada"), 200_00, "A-1")
    harness.send_buyer_requests(refund_requested(shop, own.sell("ada", 80_00, "A-2"), {"ada": 20_00}))
    execute(harness, AddClawback(shop=shop, seller="ada", order="A-1", amount="12.00 EUR", why="suspect"))
    harness.send_buyer_requests(refund_requested(shop, own.hold("ada", 100_00, "A-3"), {"ada": 40_00}))
    execute(harness, AddProvider(name="psp", shop=shop, format="generic"))
    start_periods_at_delivery(harness, shop)
    card = {"order_id": "A-4", "currency": "EUR", "provider": "psp", "provider_reference": "pi_1"}
    harness.send_orders(order_paid(shop, order_data(splits={"ada": 60_00}, **card)))
    start_periods_at_delivery(harness, shop, release_undelivered=True)
    pre_order = own.hold("ada", 500_00, "A-5", left="30 days")
    harness.send_buyer_requests(order_postponed(shop, pre_order, datetime.now(UTC) + timedelta(150)))
    return own


@pytest.mark.parametrize("language", CATALOGUES)
def test_held_orders_and_the_statement_explain_their_figures(open_tab, url, explained, language):
    phone = Phone(open_tab, url, explained.link("ada", locale=language), language)
    phone.sees("balance.held_net")
    expect(phone.tab.locator(".hero dd").first).to_contain_text(re.compile("589.00"))
    rows = phone.tab.get_by_role("listitem")
    expect(rows.filter(has_text="A-3")).to_contain_text(re.compile(r"100.00.*40.00.*3.00.*57.00"))

    def within(text):
        return re.compile(phone.text_pattern(text).pattern.strip("^$"))

    for order_id, reason in (("A-4", "hold.card_too"), ("A-5", "hold.postponed")):
        for text in ("hold.after_delivery", reason):
            expect(rows.filter(has_text=order_id)).to_contain_text(within(text))
    # Only the second order is released without a delivery.
    expect(rows.filter(has_text="A-4")).not_to_contain_text(within("hold.without_delivery"))
    expect(rows.filter(has_text="A-5")).to_contain_text(within("hold.without_delivery"))
    phone.check("30-held-orders")
    phone.open("/statement", "statement.title")
    for text, amount in (("totals.gross", "280.00"), ("totals.fees", "13.00"), ("totals.net", "235.00")):
        expect(rows.filter(has=phone.tab.get_by_text(phone.text_pattern(text)))).to_contain_text(
            re.compile(amount)
        )
    for order_id, text in (("A-1", "deduction.operators"), ("A-2", "deduction.refund")):
        expect(rows.filter(has_text=CATALOGUES[language][text])).to_contain_text(order_id)
    phone.check("31-statement-totals")


def test_held_amount_explains_that_debt_and_holdback_will_be_deducted(open_tab, url, market):
    own = Market(market.harness)
    own.hold(own.enrol("ada"), 100_00)
    own.set_terms("ada", minimum=None, holdback=50_00)
    execute(own.harness, AddClawback(shop=own.shop, seller="ada", amount="12.00 EUR", why="damage"))
    phone = Phone(open_tab, url, own.link("ada"))
    explanation = phone.tab.get_by_text("You will get €95.00, which is €100.00 less €5.00 in fees.")
    expect(explanation).to_contain_text(re.compile("€12.00 that you owe is paid from it first.*your reserve"))
    phone.check("32-debt-and-reserve")


def test_totals_use_the_devices_time_zone_and_load_in_chunks(open_tab, url, market, monkeypatch):
    monkeypatch.setattr(sales, "_POSTINGS_A_PART", 1)
    own = Market(market.harness)
    new_year = datetime(datetime.now(UTC).year - 1, 1, 1, tzinfo=ZoneInfo("Europe/Berlin"))
    for amount, minutes in ((400_00, -30), (200_00, 30), (100_00, 90), (20_00, 150)):
        own.backdate(own.sell("ada", amount), new_year + timedelta(minutes=minutes))
    phone = Phone(open_tab, url, own.link("ada"))
    phone.sees("balance.available")
    phone.open(f"/statement?period={new_year.year}", "statement.title")
    totals = phone.tab.locator("section", has_text="Time zone: Europe/Berlin")
    expect(totals).to_contain_text(re.compile(r"SalesOrders: 3€320.00Fees.€16.00Net sales€304.00"))
    assert sum("statement-totals" in request.url for request in phone.requests) > 2

    phone.tab.route("**/statement-totals?*", lambda route: route.fulfill(status=503))
    phone.open(f"/statement?period={new_year.year - 1}", "statement.title")
    phone.sees("totals.failed")
    phone.sees("statement.closing")


def test_page_has_no_password_field_if_its_script_fails_to_load(open_tab, url, market):
    tab = open_tab(url, path=None, viewport=PHONE)
    tab.route("**/seal.js", lambda route: route.abort())
    tab.goto(f"/#{market.link('ada')}")
    expect(tab.get_by_text(CATALOGUES["de"]["unstarted.title"])).to_be_visible()
    expect(tab.locator("form, input")).to_have_count(0)


def test_browser_without_web_crypto_gets_a_message_instead_of_the_form(open_tab, url, market):
    phone = Phone(open_tab, url, market.link("ada"))
    phone.sees("balance.available")
    phone.tab.evaluate("() => { delete Crypto.prototype.subtle }")
    phone.open("/password", "password.change")
    phone.sees("failure.old_browser")
    expect(phone.tab.locator("input")).to_have_count(0)


# What is typed, the currency's decimals, and its minor units for an English and a German reader.
TYPED = [
    *((text, 2, 123_450, 123_450) for text in ("1234.5", "1234,50", "1,234.50", "1.234,50", "1 234,50")),
    *((text, 2, 123_450, 123_450) for text in ("1\u202f234,5", "1\u2019234.50", " € 1234.5", "1234,50 eur")),
    *((text, 2, 1_200, 1_200) for text in ("12", "12.", "12,-", "012", "\uff11\uff12", "12元")),
    *(
        (text, 2, None, None)
        for text in ("", "0", "0,00", "-5", "1e3", "5 mio", "10 USD", "1,2,3", "1 2", ".")
    ),
    *((text, 2, None, None) for text in ("0.005", "0,005", "1234.567", "12,34.50", "10000000000000.01")),
    ("1,234", 2, 123_400, None),
    ("1.234", 2, None, 123_400),
    ("1.234.567", 2, 123_456_700, 123_456_700),
    ("1,23,456.00", 2, 12_345_600, 12_345_600),
    (",5", 2, 50, 50),
    ("0.29", 2, 29, 29),
    ("9999999999999.99", 2, 10**15 - 1, 10**15 - 1),
    ("1,500", 0, 1_500, None),
    ("1.5", 0, None, None),
    ("1.234", 3, 1_234, 1_234_000),
]


def test_amount_parser_handles_typed_amounts_under_either_decimal_separator(open_tab, url):
    read = open_tab(url).evaluate(
        """async cases => {
            const { parseAmount } = await import("/static/parsing.js");
            return cases.map(([text, digits]) => [text, digits,
                ...[".", ","].map(mark => parseAmount(text, { currency: "EUR", digits }, mark))]);
        }""",
        [list(example) for example in TYPED],
    )
    assert list(map(tuple, read)) == TYPED
