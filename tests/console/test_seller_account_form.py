"""The account form names each mistake, and offers only what the bank can pay."""

import pytest
from playwright.sync_api import expect

from banks.iso20022.payments.reach import describe_reach
from banks.iso20022.payments.store import claim_journal, write_reach
from banks.iso20022.profile import read_profile
from tests.console.seller_browser import Phone
from tests.integration.holdfast.sellers.market import Bank, Market
from tests.workflow_support.harness import Harness, database_engine
from tests.workflow_support.iso_connector import PROFILE
from tests.workflow_support.seller_page import serving_page

GERMAN_IBAN = "DE89 3704 0044 0532 0130 00"


@pytest.fixture(scope="module")
def market(database_url):
    with database_engine(database_url) as engine:
        market = Market(Harness(engine, bank=Bank()))
        yield market
        market.harness.close()


@pytest.fixture(scope="module")
def url(database_url, broker_url):
    with serving_page(database_url, broker_url) as url:
        yield url


@pytest.fixture
def open_form(open_tab, url, market, tmp_path):
    def open_(profile):
        reach = None
        if profile is not None:
            (tmp_path / "bank.toml").write_text(profile)
            reach = describe_reach(read_profile(tmp_path / "bank.toml"))
        with market.harness.engine.begin() as connection:
            claim_journal(connection, "haus")
            write_reach(connection, reach)
        phone = Phone(open_tab, url, market.link("new"))
        phone.follow("enrol.title")
        return phone

    return open_


NUMBERS = [
    ("readAccountNumber", ["checking", "US"], "account.only_digits"),
    ("readAccountNumber", ["checking", "KE"], "account.bad_number"),
    ("readAccountNumber", ["z12-345678", "US"], "Z12345678"),
    ("readAccountNumber", ["0123CC000456", "IN"], "0123CC000456"),
    ("readAccountNumber", ["1234567", "GB"], "account.digits"),
    ("readAccountNumber", ["123", "US"], "account.digits_between"),
    ("readAccountNumber", ["DE89 3704 0044 0532 0130 01", "DE"], "account.is_iban"),
    ("readAccountNumber", ["\uff10\uff1012-34 5", "JP"], "0012345"),
    ("readAccountNumber", ["12345678", "HK"], "account.digits_between"),
    ("readAccountNumber", ["123-456789", "HK"], "123456789"),
    ("readAccountNumber", ["123-45678901234567", "HK"], "12345678901234567"),
    ("readAccountNumber", ["0123456-00", "NZ"], "account.digits_between"),
    ("readBankCode", ["ICBC", "CN", True], "account.code_or_bic"),
    ("readBankCode", ["icbkcnbj", "CN", True], "ICBKCNBJ"),
    ("readBankCode", ["102100099996", "CN", True], "102100099996"),
    ("readBankCode", ["COBADEFF", "CN", True], "account.foreign_bic"),
    ("readBankCode", ["123456789", "US", True], "account.bad_routing"),
    ("readBankCode", ["20\u201300-00", "GB", True], "200000"),
    ("readBankCode", ["sbin0001234", "IN", True], "SBIN0001234"),
    ("readBankCode", ["SBIN001234", "IN", True], "account.bad_ifsc"),
    ("readBankCode", ["01100", "KE", False], "account.bad_bic"),
    ("joinBranch", ["003", "00012", "CA"], "000300012"),
    ("readIban", ["DE89 3704 0044 0532 0130 0"], "account.iban_length"),
    ("readIban", ["DE89 3704 0044 0532 0130 01"], "account.bad_iban"),
    ("readIban", ["0532013000"], "account.not_iban"),
    ("readIban", ["CH44 3199 9123 0008 8901 2"], "account.qr_iban"),
    ("readIban", ["LI48 3000 0000 0000 1234 5"], "account.qr_iban"),
    ("readIban", ["CH30 3200 0000 0000 1234 5"], "CH3032000000000012345"),
    ("requireLatin", ["Nguyễn O\u02bcBrien-Weiß & Co."], "Nguyễn O\u02bcBrien-Weiß & Co."),
    ("requireLatin", ["Taro 山田"], "account.needs_latin"),
]
READ_NUMBERS = """async (calls) => {
    const numbers = await import("/static/account_numbers.js");
    const { iban_lengths } = await (await import("/static/session.js")).read("account-rules");
    return calls.map(([name, given]) => {
        try { return numbers[name](...given, iban_lengths); } catch (error) { return error.key; }
    });
}"""


def test_form_has_each_countrys_fields_and_confirms_the_account_number(open_form):
    phone = open_form(None)
    assert phone.tab.evaluate(READ_NUMBERS, [list(example) for example in NUMBERS]) == [
        example[2] for example in NUMBERS
    ]
    phone.field("account.holder").fill("山田 太郎")
    phone.control("account.number", "radio").check()
    phone.field("account.country").select_option("JP")
    phone.field("account.code.JP").fill("0005")
    phone.field("account.branch.JP").fill("001")
    phone.control("account.number", "textbox").fill("123456")
    phone.control("common.continue").click()
    phone.sees("account.digits")
    phone.check("23-national-account")
    phone.control("account.number", "textbox").fill("0123456")
    phone.control("common.continue").click()
    expect(phone.tab.locator("dd")).to_have_text(["山田 太郎", "Japan", "0005001", "0123 456"])
    phone.control("account.change").click()
    phone.field("account.branch.JP").fill("002")
    phone.control("common.continue").click()
    expect(phone.tab.locator("dd").nth(2)).to_have_text("0005002")
    phone.control("account.change").click()
    phone.field("account.code.JP").fill("BOTKJPJT")
    phone.control("account.number", "textbox").fill("002-0123456")
    phone.control("common.continue").click()
    expect(phone.tab.locator("dd")).to_have_text(["山田 太郎", "Japan", "BOTKJPJT", "0020 1234 56"])
    phone.control("account.change").click()
    phone.field("account.country").select_option("NZ")
    phone.control("account.number", "textbox").fill("12-3456-0123456-00")
    phone.control("common.continue").click()
    phone.sees("account.foreign_bic")
    for bic, shown in (("", ["123456", "0123 4560 0"]), ("ASBBNZ2A", ["ASBBNZ2A", "1234 5601 2345 600"])):
        phone.tab.get_by_role("textbox", name="BIC").fill(bic)
        phone.control("common.continue").click()
        expect(phone.tab.locator("dd")).to_have_text(["山田 太郎", "New Zealand", *shown])
        phone.control("account.change").click()


def test_form_asks_for_latin_letters_and_an_address_where_required(open_form):
    address = 'address = { town = "Berlin", country = "DE" }\n[folders]'
    phone = open_form(PROFILE.replace("[folders]", address))
    phone.enter_iban("曾乐", GERMAN_IBAN)
    phone.sees("account.needs_latin")
    expect(phone.tab.get_by_role("radio")).to_have_count(0)
    phone.enter_iban("Zeng Yue", "TR33 0006 1005 1978 6457 8413 26")
    phone.sees("account.needs_address")
    phone.field("address.town").fill("İzmir")
    phone.field("address.country").select_option("TR")
    phone.control("common.continue").click()
    expect(phone.tab.locator("dd").last).to_have_text("EUR")
    phone.save("24-confirm-account")


def test_account_that_the_bank_cannot_pay_is_refused_with_that_reason(open_form):
    phone = open_form(PROFILE)
    phone.enter_iban("Ada Seller", "GB29 NWBK 6016 1331 9268 19")
    phone.sees("account.unreachable")
    phone.enter_iban("Ada Seller", GERMAN_IBAN)
    expect(phone.tab.get_by_text(GERMAN_IBAN)).to_be_visible()
