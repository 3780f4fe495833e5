"""Links over HTTP, and what the seller page's key can do in a running system."""

import json
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace

import httpx
import pytest

from schemas.examples import EXAMPLES
from schemas.inbound import INBOUND
from schemas.seller_link_requested import link_id_of
from tests.workflow_support.canaries import plant
from tests.workflow_support.child_processes import wait_until
from tests.workflow_support.http_api import (
    ACCOUNT,
    HttpShop,
    add_api_key,
    an_http_shop,
    post_signed,
    problem,
    running_api,
    stalled,
)
from tests.workflow_support.outsider import PASSWORD, Ed25519Key, Message, fresh, signed
from tests.workflow_support.system import sql

PAGE_URL = "https://payouts.example.com"
RETURN_URL = "https://acme.example.com/account?tab=payouts"


@pytest.fixture(scope="module")
def api(system, tmp_path_factory):
    with running_api(system, tmp_path_factory.mktemp("api"), sellers_url=PAGE_URL) as running:
        yield running


def a_shop_with_a_page(system, api):
    http, amqp = an_http_shop(system, api)
    key = Ed25519Key()
    system.holdfast("shop", "page", "enable", amqp.id, "--name", "Acme Market", "--ed25519", key.public)
    return SimpleNamespace(id=amqp.id, http=http, amqp=amqp, page_key=key)


@pytest.fixture(scope="module")
def shop(system, api):
    return a_shop_with_a_page(system, api)


def ask(http, seller, key=None, **more):
    headers = {} if key is None else {"Idempotency-Key": key}
    body = {"seller_id": seller, "return_url": RETURN_URL, **more}
    return http.http.post("/v1/seller-links", json=body, headers=headers)


def token_of(response):
    """Return a link's token, which must from now on appear in no table, log or metric."""
    assert response.status_code == 200, response.text
    url, _, token = response.json()["url"].partition("#")
    assert url == f"{PAGE_URL}/"
    assert len(token) == 43
    return plant(token)


def by_page(shop, type_, data, event_id=None):
    event = shop.amqp.event(type_, data, event_id=event_id or fresh("page"))
    body = json.dumps(event).encode()
    return Message(body, type_, signed(shop.page_key, event["id"], body))


def enrolment(shop, seller, event_id=None):
    event_id = event_id or fresh("page")
    outside = {"seller_id": seller, "destination_id": "d-1"}
    _, data = shop.amqp.seals(outside, event_id=event_id, password=PASSWORD, destination=ACCOUNT)
    return by_page(shop, "seller.enrolled", data, event_id)


def answer_to(shop, message):
    event_id = message.headers["webhook-id"]
    [answer] = shop.amqp.wait_for_events(lambda event: event.data.get("event_id") == event_id, 1)
    return answer.type, answer.data.get("reason")


def send(shop, message):
    shop.amqp.publish(message)
    return answer_to(shop, message)


def quarantined(system, shop, *messages):
    """Publish messages, and return the reasons for which they are all quarantined."""
    shop.amqp.publish(*messages)
    statement = "SELECT reason FROM recorded_messages WHERE body = ANY(%s)"
    bodies = [message.body for message in messages]
    wait_until(lambda: len(sql(system, statement, bodies)) == len(messages), what="all are quarantined")
    return {reason for (reason,) in sql(system, statement, bodies)}


def test_only_the_hash_of_a_links_token_is_sent_and_stored(system, shop):
    before = datetime.now(UTC)
    response = ask(shop.http, "s-1", locale="de")
    link_id = link_id_of(token_of(response))
    expires_at = datetime.fromisoformat(response.json()["expires_at"])
    assert before <= expires_at - timedelta(minutes=30) <= datetime.now(UTC)
    assert response.headers["cache-control"] == "no-store"
    stored = "SELECT shop_id, seller_id, return_url, locale, expires_at FROM seller_links WHERE link_id = %s"
    assert sql(system, stored, link_id) == [(shop.id, "s-1", RETURN_URL, "de", expires_at)]
    assert token_of(ask(shop.http, "s-1")) != token_of(response)


def test_link_request_is_repeatable_only_with_the_same_seller_and_api_key(system, api, shop):
    key = fresh("link")
    first = ask(shop.http, "s-1", key)
    assert ask(shop.http, "s-1", key).json() == first.json()
    other_key = HttpShop(api.url, add_api_key(system, shop.id, "sellers")[1])
    for response in (ask(shop.http, "s-2", key), ask(other_key, "s-1", key)):
        assert problem(response, 422)["reason"] == "conflicting_duplicate"
        assert token_of(first) not in response.text


@pytest.mark.parametrize(
    ("body", "detail"),
    [
        (b"{}", "seller_id: Field required"),
        (b"[]", "must be a JSON object"),
        (b'{"seller_id": "\xff"}', "must be a JSON object"),
        (b'{"seller_id": "s-1", "return_url": "javascript:alert(1)"}', "return_url: "),
        (b'{"seller_id": "s-1", "seller_id": "s-2", "return_url": "https://a.example"}', "Duplicate key"),
        (
            b'{"seller_id": "s-1", "return_url": "https://a.example", "link_id": "mine"}',
            "link_id: leave it out",
        ),
    ],
)
def test_an_invalid_request_names_its_field(shop, body, detail):
    response = shop.http.http.post(
        "/v1/seller-links", content=body, headers={"Content-Type": "application/json"}
    )
    assert detail in problem(response, 400)["detail"]


def test_a_link_needs_a_key_of_scope_sellers(system, api, shop):
    problem(ask(HttpShop(api.url, add_api_key(system, shop.id, "orders")[1]), "s-1"), 403)
    problem(httpx.post(f"{api.url}/v1/seller-links", json={}, trust_env=False), 401)


def test_seller_pages_key_can_enrol_only_sellers_who_were_issued_a_link(shop):
    seller = fresh("s")
    assert send(shop, enrolment(shop, seller)) == ("seller.rejected", "no_link")
    token_of(ask(shop.http, seller))
    assert send(shop, enrolment(shop, seller)) == ("seller.accepted", None)


def test_page_key_is_refused_for_other_event_types_and_shop_ids(system, api, shop):
    token_of(ask(shop.http, "s-1"))
    of_the_page = {
        "seller.enrolled",
        "seller.password_changed",
        "seller.destination_removed",
        "withdrawal.requested",
        "seller.schedule_set",
        "seller.schedule_cancelled",
        "seller.reset_requested",
        "seller.passkey_set",
    }
    others = [type_ for type_, model in INBOUND.items() if model.SCOPE and type_ not in of_the_page]
    messages = [by_page(shop, type_, EXAMPLES[type_]) for type_ in others]
    messages.append(enrolment(shop, "s-1", event_id=fresh("e")))
    messages.append(by_page(shop, "withdrawal.requested", EXAMPLES["withdrawal.requested"]))
    assert {"events.requested", "seller.link_requested"} <= set(others)
    assert quarantined(system, shop, *messages) == {"wrong_scope"}
    assert {post_signed(api, message).status_code for message in (*messages, enrolment(shop, "s-1"))} == {403}


def test_link_expiry_depends_on_arrival_at_the_broker_not_processing_time(system, shop):
    """
    The first request arrives in time and is accepted, although it is processed after the expiry.
    The second is signed just as early but arrives after the expiry, and is rejected.
    """
    seller = fresh("s")
    link_id = link_id_of(token_of(ask(shop.http, seller)))
    in_time = enrolment(shop, seller)
    late = enrolment(shop, seller)
    with stalled(system.processes["payout"]):
        shop.amqp.publish(in_time)
        sql(system, "UPDATE seller_links SET expires_at = clock_timestamp() WHERE link_id = %s", link_id)
    assert answer_to(shop, in_time) == ("seller.accepted", None)
    passed = """
        SELECT 1 FROM queue_progress, seller_links
        WHERE queue = 'payout.seller' AND link_id = %s AND processed_until >= expires_at
    """
    wait_until(lambda: sql(system, passed, link_id), what="the watermark has passed the expiry")
    assert send(shop, late) == ("seller.rejected", "no_link")


def test_disabling_the_page_revokes_its_key_and_permanently_invalidates_links(system, api):
    shop = a_shop_with_a_page(system, api)
    token_of(ask(shop.http, "s-1"))
    system.holdfast("shop", "page", "disable", shop.id)
    assert problem(ask(shop.http, "s-1"), 422)["reason"] == "page_disabled"
    # Workers cache keys for half a second, and reject the page's requests meanwhile.
    sent = []

    def is_quarantined():
        sent.append(enrolment(shop, "s-1"))
        shop.amqp.publish(sent[-1])
        return sql(
            system, "SELECT 1 FROM recorded_messages WHERE body = ANY(%s)", [message.body for message in sent]
        )

    wait_until(is_quarantined, what="the key is refused", poll_seconds=0.3)
    assert quarantined(system, shop, enrolment(shop, "s-1")) == {"bad_signature"}
    system.holdfast("shop", "page", "enable", shop.id, "--name", "Acme", "--ed25519", shop.page_key.public)
    assert send(shop, enrolment(shop, "s-1")) == ("seller.rejected", "no_link")
    assert sql(system, "SELECT 1 FROM sellers WHERE shop_id = %s", shop.id) == []
