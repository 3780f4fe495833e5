"""The buyer's page in Chromium on a phone. BUYER_SCREENSHOTS may name a folder for its screens."""

import os
from contextlib import closing
from datetime import timedelta
from pathlib import Path

import pytest
import zxingcpp
from playwright.sync_api import expect

from holdfast.sellers.buyer_page.wording import WORDINGS
from tests.console.browser import AXE, VIOLATIONS
from tests.console.seller_browser import NARROW, PHONE, SCHEMES
from tests.integration.holdfast.sellers import buyer_market
from tests.integration.holdfast.sellers.buyer_market import SITUATIONS, arrange, unbooked_order
from tests.integration.holdfast.sellers.market import Bank
from tests.workflow_support.buyer_page import PROBLEM_URL
from tests.workflow_support.events import order_paid
from tests.workflow_support.harness import Harness, database_engine
from tests.workflow_support.seller_page import serving_page

SCREENSHOTS = os.environ.get("BUYER_SCREENSHOTS")
# The browser decodes the screenshot's PNG.
_TO_GREY = """async (png) => {
    const picture = await createImageBitmap(new Blob([Uint8Array.fromHex(png)]));
    const context = new OffscreenCanvas(picture.width, picture.height).getContext("2d");
    context.drawImage(picture, 0, 0);
    const pixels = context.getImageData(0, 0, picture.width, picture.height).data;
    const green = new Uint8Array(pixels.buffer).filter((_, index) => index % 4 === 1);
    return [picture.height, picture.width, green.toHex()];
}"""


@pytest.fixture(scope="module")
def url(database_url, broker_url):
    with serving_page(database_url, broker_url) as url:
        yield url


@pytest.fixture(scope="module")
def engine(database_url):
    with database_engine(database_url) as engine:
        yield engine


@pytest.fixture
def harness(engine):
    with closing(Harness(engine, bank=Bank())) as harness:
        yield harness


@pytest.fixture
def open_phone(open_tab, url):
    tabs = []

    def open_phone(link, **options):
        options = {"timezone_id": "Europe/Berlin", "locale": "en-GB", "also_at": ["data:"]} | options
        tabs.append(open_tab(url, link, PHONE, **options))
        return tabs[-1]

    yield open_phone
    for tab in tabs:
        tab.context.close()


def scan(tab):
    """Return the lines of the QR code in a screenshot of the whole page."""
    height, width, grey = tab.evaluate(_TO_GREY, tab.screenshot(full_page=True).hex())
    [code] = zxingcpp.read_barcodes(memoryview(bytes.fromhex(grey)).cast("B", (height, width)))
    return code.bytes.decode().split("\n")


def check(tab, name, schemes):
    """Check the screen with axe-core, and that it fits the narrowest phones."""
    tab.evaluate(AXE.read_text())
    for scheme in schemes:
        tab.emulate_media(color_scheme=scheme)
        assert tab.evaluate(VIOLATIONS) == [], (name, scheme)
        if SCREENSHOTS:
            tab.screenshot(path=Path(SCREENSHOTS) / f"{name}-{scheme}.png", full_page=True)
    tab.set_viewport_size(NARROW)
    assert tab.evaluate("document.documentElement.scrollWidth") <= NARROW["width"], name


def test_buyer_scans_or_copies_what_is_still_due(harness, url, open_phone):
    market, order = arrange(harness, url, buyer_market.partly_paid)
    tab = open_phone(
        market.link(order), color_scheme="dark", permissions=["clipboard-read", "clipboard-write"]
    )
    *_, iban, amount, _, _, reference = scan(tab)
    assert iban == "NL41MOCK0000000001"
    assert amount == "EUR30.00"
    assert reference == order["bank_reference"]
    tab.get_by_role("button", name="Copy Reference").click()
    expect(tab.get_by_role("button", name="Copied")).to_be_visible()
    assert tab.evaluate("navigator.clipboard.readText()") == order["bank_reference"]
    check(tab, "scanned", ["dark"])


@pytest.mark.release
@pytest.mark.parametrize("situation", SITUATIONS, ids=lambda situation: situation.__name__)
def test_each_situation_is_accessible_in_each_language(harness, url, open_phone, situation):
    market, order = arrange(harness, url, situation)
    tab = open_phone(None)
    for language, schemes in SCHEMES.items():
        tab.set_viewport_size(PHONE)
        tab.goto(market.link(order, locale=language))
        headline = WORDINGS[language].catalogue[f"stage.{SITUATIONS[situation][0]}"]
        expect(tab.get_by_role("heading", level=1)).to_have_text(headline)
        check(tab, f"{language}-{situation.__name__}", schemes)


@pytest.mark.release
def test_page_is_complete_without_scripts(harness, url, open_phone):
    market, order = arrange(harness, url, buyer_market.unpaid)
    plain = open_phone(market.link(order), java_script_enabled=False)
    expect(plain.locator("time")).to_contain_text("23:59 UTC")
    expect(plain.get_by_text(order["bank_reference"])).to_be_visible()
    expect(plain.get_by_role("img", name="QR code")).to_be_visible()
    expect(plain.get_by_role("button")).to_have_count(0)


@pytest.mark.release
def test_script_converts_the_protection_period_but_not_the_last_day_to_pay(harness, url, open_phone):
    market, order = arrange(harness, url, buyer_market.unpaid)
    tab = open_phone(market.link(order), timezone_id="Asia/Shanghai")
    expect(tab.get_by_role("button", name="Copy IBAN")).to_be_visible()
    expect(tab.locator("time")).to_contain_text("23:59 UTC")
    ends_at = market.page(market.pay(order)).time + timedelta(hours=8)
    tab.reload()
    expect(tab.locator("time").first).to_contain_text(f"{ends_at.hour}:{ends_at:%M} GMT+8")


@pytest.mark.release
def test_link_that_is_opened_early_shows_its_order_by_itself(harness, url, open_phone):
    market, _ = arrange(harness, url, buyer_market.unpaid)
    order = unbooked_order()
    check(open_phone(market.link(order)), "unknown", SCHEMES["en"])
    tab = open_phone(market.link(order))
    expect(tab.get_by_role("heading")).to_have_text("No order found")
    market.harness.send_orders(order_paid(market.shop.id, order))
    expect(tab.get_by_role("heading", level=1)).to_have_text("Awaiting your transfer")


@pytest.mark.release
def test_no_other_request_carries_the_token(harness, url, open_phone):
    market, order = arrange(harness, url, buyer_market.held)
    link = market.link(order)
    tab = open_phone(None, also_at=[PROBLEM_URL])
    requests = []
    tab.on("request", lambda request: requests.append(request))  # noqa: PLW0108 - takes no built-in
    tab.route(PROBLEM_URL, lambda route: route.fulfill(content_type="text/html", body="<h1>Help</h1>"))
    tab.goto(link)
    tab.get_by_role("link", name="Report a problem").click()
    expect(tab.get_by_role("heading")).to_have_text("Help")
    token = link.rpartition("/")[2]
    assert [request.url for request in requests if token in f"{request.url} {request.headers}"] == [link]
    assert tab.evaluate("document.referrer") == ""
