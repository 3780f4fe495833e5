"""Deliveries are fetched and recorded in groups, which the endpoint must not notice."""

import time
from contextlib import closing

import pytest

from tests.workflow_support.child_processes import wait_until
from tests.workflow_support.webhook_receiver import Receiver
from workers.webhooks.decisions import FIRST_REQUESTS

pytestmark = pytest.mark.usefixtures("process")


def await_hanging(shop, count):
    wait_until(lambda: len(shop.receiver.requests) >= count, what="the requests hang")


def test_a_backlog_is_recorded_in_few_transactions(a_shop):
    shop = a_shop().connect()
    shop.wait_for(shop.emit(300))
    transactions = shop.harness.value(
        "SELECT count(DISTINCT CAST(xmin AS text)) FROM webhook_deliveries WHERE shop_id = :shop",
        shop=shop.id,
    )
    assert transactions < 30


def test_an_endpoint_gets_at_most_eight_requests_at_once(a_shop):
    shop = a_shop().connect()
    shop.wait_for(shop.emit(30))
    shop.receiver.answer = shop.receiver.hang
    ids = shop.emit(30)
    await_hanging(shop, 30 + 8)
    other = a_shop().connect()
    other.wait_for(other.emit())
    assert len(shop.receiver.requests) == 30 + 8
    shop.receiver.released.set()
    shop.wait_for(ids)


def test_retry_after_stops_the_rest_of_the_fetched_deliveries(a_shop):
    shop = a_shop().connect()
    shop.receiver.retry_after = "1800"
    shop.receiver.answer = lambda _event: 429
    shop.emit(30)
    wait_until(lambda: shop.count("attempts > 0") >= FIRST_REQUESTS, what="the first requests have failed")
    other = a_shop().connect()
    other.wait_for(other.emit())
    assert len(shop.receiver.requests) == FIRST_REQUESTS


def test_fetched_deliveries_use_a_changed_url_and_secret_within_a_second(a_shop):
    shop = a_shop().connect()
    shop.receiver.answer = shop.receiver.hang
    shop.emit(30)
    await_hanging(shop, FIRST_REQUESTS)
    with closing(Receiver()) as moved:
        shop.must("set", "--url", moved.url, "--secret-file", "-", stdin=moved.secret)
        changed_at = time.monotonic()
        wait_until(lambda: time.monotonic() - changed_at > 1, what="a second has passed")
        shop.receiver.released.set()
        wait_until(lambda: shop.count() == 0, what="all are delivered")
    assert len(shop.receiver.requests) == FIRST_REQUESTS
    assert len(moved.accepted) == 30 - FIRST_REQUESTS
