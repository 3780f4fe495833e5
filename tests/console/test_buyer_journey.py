"""A buyer follows links from the HTTP API in Chromium, on a whole running system."""

import asyncio
import statistics
import threading
import time
from collections import Counter
from contextlib import contextmanager

import httpx
import pytest
from playwright.sync_api import expect

from tests.console.seller_browser import PHONE
from tests.workflow_support.buyer_page import PROBLEM_URL
from tests.workflow_support.child_processes import wait_until
from tests.workflow_support.http_api import HttpShop, add_api_key, problem, running_api
from tests.workflow_support.outsider import fresh

pytestmark = pytest.mark.release

FLOODING_CONNECTIONS = 50


@pytest.fixture(scope="module")
def api(system, page, tmp_path_factory):
    with running_api(system, tmp_path_factory.mktemp("api"), sellers_url=page.url) as api:
        yield api


@pytest.fixture(scope="module")
def shop(page):
    return page.a_shop("--period-starts", "delivery")


@pytest.fixture(scope="module")
def http(system, api, shop):
    return HttpShop(api.url, add_api_key(system, shop.id, "orders")[1], prefix=shop.prefix)


def place_order(http):
    """Return a new order and its link."""
    order = http.order(currency="EUR")
    link = http.get("buyer-link", order_id=order["order_id"], problem_url=PROBLEM_URL)
    http.ask("order.paid", order).raise_for_status()
    return order, link.raise_for_status().json()["url"]


def reload_until(tab, text):
    def is_shown():
        tab.reload()
        return text in tab.locator("main").inner_text()

    wait_until(is_shown, text, log=tab.content)


def test_buyer_follows_an_order_from_unpaid_to_released(open_tab, system, page, shop, http):
    order, link = place_order(http)
    tab = open_tab(page.url, link, PHONE, also_at=["data:"], java_script_enabled=False)
    expect(tab.get_by_role("heading", level=1)).to_have_text("Awaiting your transfer")
    system.buyers_pay(order)
    shop.wait_for_event("order.funded", order_id=order["order_id"])
    reload_until(tab, "Your money is held")
    expect(tab.get_by_text("You can object until 3 days after the delivery.")).to_be_visible()
    http.ask("order.delivered", {"order_id": order["order_id"]}).raise_for_status()
    shop.wait_for_event("hold.released", order_id=order["order_id"])
    reload_until(tab, "Your payment is released")
    expect(tab.get_by_role("link", name="Report a problem")).to_have_count(0)


def test_buyer_follows_a_dispute_to_its_refund(open_tab, system, page, shop, http):
    order, link = place_order(http)
    system.buyers_pay(order)
    shop.wait_for_event("order.funded", order_id=order["order_id"])
    tab = open_tab(page.url, link, PHONE)
    expect(tab.get_by_role("link", name="Report a problem")).to_have_attribute("href", PROBLEM_URL)
    dispute = {"dispute_id": fresh("x")}
    http.ask("dispute.opened", dispute | {"order_id": order["order_id"], "reason": "Lost"}).raise_for_status()
    reload_until(tab, "This share is frozen until Acme Market decides.")
    http.ask("dispute.resolved", dispute | {"refunds": order["splits"]}).raise_for_status()
    shop.wait_for_event("refund.settled", order_id=order["order_id"])
    reload_until(tab, "It has been sent back to you")
    expect(tab.locator("[data-field='refund.amount']")).to_have_text("100.00 EUR")
    assert link.rpartition("/")[2] not in page.log_file.read_text()


def test_api_refuses_a_link_without_the_scope_or_an_https_address(system, api, shop, http):
    of_sellers = HttpShop(api.url, add_api_key(system, shop.id, "sellers")[1])
    problem(of_sellers.get("buyer-link", order_id="o-1", problem_url=PROBLEM_URL), 403)
    refusal = problem(http.get("buyer-link", order_id="o-1", problem_url="http://acme.example.com"), 400)
    assert "problem_url" in refusal["detail"]


@contextmanager
def flooding(links):
    """Request these links over many connections, without a pause; yield the counts of the statuses."""
    statuses = Counter()
    stop = threading.Event()

    async def repeat(link):
        url = httpx.URL(link)
        reader, writer = await asyncio.open_connection("127.0.0.1", url.port)
        while not stop.is_set():
            writer.write(f"HEAD {url.path} HTTP/1.1\r\nHost: {url.netloc.decode()}\r\n\r\n".encode())
            head = await reader.readuntil(b"\r\n\r\n")
            statuses[int(head.split()[1])] += 1
        writer.close()

    async def flood():
        await asyncio.gather(*map(repeat, links * (FLOODING_CONNECTIONS // len(links))))

    thread = threading.Thread(target=lambda: asyncio.run(flood()))
    thread.start()
    try:
        yield statuses
    finally:
        stop.set()
        thread.join()


def median_seconds_to_book(http):
    def book():
        began = time.monotonic()
        http.ask("order.paid", http.order()).raise_for_status()
        return time.monotonic() - began

    return statistics.median(book() for _ in range(30))


def test_flood_of_valid_and_forged_links_delays_no_order_and_no_other_buyer(http):
    _, flooded = place_order(http)
    _, other = place_order(http)
    page_url, _, token = flooded.rpartition("/")
    # Characters 6 to 89 are the signature.
    forged = f"{page_url}/{token[:8]}{token[8:88][::-1]}{token[88:]}"
    calm_seconds = median_seconds_to_book(http)
    with flooding([flooded, forged]) as statuses:
        wait_until(lambda: statuses[429] and statuses[404], "the flood to reach its limit")
        flooded_seconds = median_seconds_to_book(http)
        assert httpx.get(other, trust_env=False, timeout=60).status_code == 200
    print(f"{calm_seconds:.3f} s, then {flooded_seconds:.3f} s during {dict(statuses)}")  # noqa: T201 - shown with `-s`
    assert statuses.keys() == {200, 404, 429}
    # The flood, the page and the workers share the test's processors.
    assert flooded_seconds < 2 * calm_seconds + 0.1
