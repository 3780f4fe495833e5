"""Kill the `api` process at each failpoint and at arbitrary moments: no request is lost or done twice."""

import re
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import httpx
import pytest

from infra.failpoints import CRASH_AT_VARIABLE, CRASH_EXIT_CODE
from tests.crash.named_points import CHECKOUT
from tests.workflow_support.child_processes import TIMEOUT_SECONDS, wait_until
from tests.workflow_support.http_api import an_http_shop, running_api
from tests.workflow_support.outsider import fresh
from tests.workflow_support.system import System

POINTS = [
    point
    for path in sorted((CHECKOUT / "holdfast" / "gateway").glob("*.py"))
    for point in re.findall(r'failpoint\("(.+)"\)', path.read_text())
]


@pytest.fixture(scope="module")
def system(broker_url, database_url, tmp_path_factory):
    running = System(
        broker_url=broker_url, database_url=database_url, folder=tmp_path_factory.mktemp("system")
    )
    try:
        running.start()
        yield running
    finally:
        running.close()


@pytest.fixture
def api(system, tmp_path):
    with running_api(system, tmp_path) as running:
        yield running


def restart(api, crash_at=""):
    api.kill()
    api.use(**{CRASH_AT_VARIABLE: crash_at})
    api.start()
    api.wait_until_ready()


def a_refund(order):
    refunds = [{"seller_id": "s-1", "amount": 300}]
    return {"refund_id": fresh("r"), "order_id": order["order_id"], "refunds": refunds}


def check_outcome(system, shop, answers, *, orders):
    """Each order of 10,000 is held once and refunded 300 once, and the feed has exactly the answers given."""
    assert (
        sorted(answer["type"] for answer in answers) == ["order.held"] * orders + ["refund.accepted"] * orders
    )
    [balance] = shop.get("balance").json()["data"]["balances"]
    assert balance["held"] + balance["available"] == orders * 9_700

    def in_feed():
        return sorted(event["id"] for event in shop.feed()[0] if "event_id" in event["data"])

    wait_until(lambda: len(in_feed()) >= len(answers), what="the feed has all answers")
    assert in_feed() == sorted(answer["id"] for answer in answers)
    system.holdfast("audit")


@pytest.mark.matrix(keep=1)
@pytest.mark.parametrize("point", POINTS)
def test_request_repeated_after_a_crash_takes_effect_once(system, api, point):
    shop, _ = an_http_shop(system, api)
    order = shop.order()
    answers = []
    for type_, data in (("order.paid", order), ("refund.requested", a_refund(order))):
        key = fresh("e")
        restart(api, point)
        with pytest.raises(httpx.TransportError):
            shop.post(type_, data, key)
        assert api.ends_by_itself() == CRASH_EXIT_CODE
        restart(api)
        answers.append(shop.ask(type_, data, key).json())
    check_outcome(system, shop, answers, orders=1)


@pytest.mark.release
def test_killing_the_api_under_load_loses_and_duplicates_no_request(system, api):
    shop, _ = an_http_shop(system, api)
    answers = []
    interrupted = []
    is_over = []

    def retry_until_answered(type_, data):
        key = fresh("e")
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while time.monotonic() < deadline:
            with suppress(httpx.TransportError):
                return shop.ask(type_, data, key).json()
            interrupted.append(key)
            time.sleep(0.05)
        raise AssertionError(f"{key} was never answered")

    def trade():
        while not is_over:
            order = shop.order()
            answers.append(retry_until_answered("order.paid", order))
            answers.append(retry_until_answered("refund.requested", a_refund(order)))

    with ThreadPoolExecutor(8) as pool:
        callers = [pool.submit(trade) for _ in range(8)]
        try:
            for _ in range(4):
                wanted = len(answers) + 11
                wait_until(lambda wanted=wanted: len(answers) >= wanted, what="requests are answered")
                restart(api)
        finally:
            is_over.append(True)
        for caller in callers:
            caller.result()
    assert len(set(interrupted)) >= 4
    check_outcome(system, shop, answers, orders=len(answers) // 2)
