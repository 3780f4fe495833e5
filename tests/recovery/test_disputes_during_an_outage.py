"""A dispute that is sent in time, and retried, finds the money held although the database or API was down."""

from contextlib import contextmanager
from datetime import UTC, datetime, timedelta

import httpx
import psycopg
import pytest

from tests.workflow_support.child_processes import wait_until
from tests.workflow_support.frozen_link import FrozenLink
from tests.workflow_support.http_api import an_http_shop, running_api
from tests.workflow_support.outsider import fresh
from tests.workflow_support.system import System

pytestmark = pytest.mark.release

# The wait after an outage is at most a day, and the retry must fit into it.
DAY_SECONDS = 10


def wait_for(moment):
    wait_until(lambda: datetime.now(UTC) > moment, what=f"it is {moment}", timeout_s=4 * DAY_SECONDS)


def test_a_dispute_that_got_503_over_the_deadline_still_freezes_the_hold(young_server, broker, tmp_path):
    url = young_server.url("holdfast")
    system = System(broker_url=broker.url, database_url=url, folder=tmp_path, day_seconds=DAY_SECONDS)
    try:
        system.start(timeout_s=180)
        with running_api(system, tmp_path) as api:
            http, shop = an_http_shop(system, api, "--funding", "announced", days=3)
            disputed = http.order()
            kept = http.order()
            shop.publish(
                shop.message(*(shop.event("order.paid", order) for order in (disputed, kept)), batch=True)
            )
            release_at = datetime.fromisoformat(shop.wait_for_event("order.held").data["release_at"])
            dispute = {"dispute_id": fresh("d"), "order_id": disputed["order_id"], "reason": "it never came"}

            wait_for(release_at - timedelta(seconds=DAY_SECONDS))
            young_server.stop()
            assert datetime.now(UTC) < release_at
            assert http.post("dispute.opened", dispute, "e-1").status_code == 503
            wait_for(release_at)
            back_at = datetime.now(UTC)
            young_server.start()
            young_server.wait_until_ready()

            def delayed():
                response = http.get("order", order_id=kept["order_id"])
                return response.is_success and response.json()["data"]["holds"][0].get("delayed_by")

            wait_until(delayed, what="the shop sees the delay")
            assert http.ask("dispute.opened", dispute, "e-1").json()["type"] == "dispute.accepted"
            released = shop.wait_for_event("hold.released").data
            assert released["order_id"] == kept["order_id"]
            assert datetime.fromisoformat(released["released_at"]) > back_at + timedelta(seconds=DAY_SECONDS)
            assert system.holdfast_json("trace", "--shop", shop.id, "--order", disputed["order_id"])[
                "why"
            ] == ("disputed")
        assert system.broken_promises() == []
    finally:
        system.close()


@contextmanager
def stopped(api, _broker_link):
    api.kill()
    yield
    api.start()


@contextmanager
def without_its_broker(_api, broker_link):
    broker_link.freeze()
    yield
    broker_link.thaw()


def has_passed_a_check(database_url):
    with psycopg.connect(database_url) as connection:
        return connection.execute("SELECT FROM api_check WHERE decided_until IS NOT NULL").rowcount


def send_status(http, dispute):
    try:
        return http.post("dispute.opened", dispute, "e-1").status_code
    except httpx.TransportError:
        return None


@pytest.mark.parametrize(("broken", "status"), [(stopped, None), (without_its_broker, 503)])
def test_a_dispute_refused_by_the_api_still_freezes_the_hold(young_server, broker, tmp_path, broken, status):
    url = young_server.url("holdfast")
    system = System(broker_url=broker.url, database_url=url, folder=tmp_path, day_seconds=DAY_SECONDS)
    link = FrozenLink(broker.url)
    try:
        system.start(timeout_s=180)
        with running_api(system, tmp_path, broker_url=link.url, publish_timeout_seconds=2) as api:
            relay = system.processes["relay"]
            relay.stop()
            relay.use(HOLDFAST_API_CHECK_URL=api.url)
            relay.start()
            wait_until(lambda: has_passed_a_check(url), what="the first check passes")
            http, shop = an_http_shop(system, api, "--funding", "announced", days=3)
            disputed = http.order()
            kept = http.order()
            orders = [shop.event("order.paid", order) for order in (disputed, kept)]
            shop.publish(shop.message(*orders, batch=True))
            release_at = datetime.fromisoformat(shop.wait_for_event("order.held").data["release_at"])
            dispute = {"dispute_id": fresh("d"), "order_id": disputed["order_id"], "reason": "it never came"}

            # The period ends before the failure has lasted long enough to be an outage.
            wait_for(release_at - timedelta(seconds=5))
            with broken(api, link):
                assert send_status(http, dispute) == status
                assert datetime.now(UTC) < release_at
                wait_for(release_at + timedelta(seconds=12))
                back_at = datetime.now(UTC)
            api.wait_until_ready()

            assert http.ask("dispute.opened", dispute, "e-1").json()["type"] == "dispute.accepted"
            released = shop.wait_for_event("hold.released").data
            assert released["order_id"] == kept["order_id"]
            assert datetime.fromisoformat(released["released_at"]) > back_at + timedelta(seconds=DAY_SECONDS)
        assert system.broken_promises() == []
    finally:
        link.close()
        system.close()
