"""The HTTP API in front of real workers: authentication, answers, repeats, self-signed events and limits."""

import asyncio
import base64
import json
import ssl
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import httpx
import psycopg
import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from holdfast.gateway.limits import MAX_REQUESTS_OF_A_SHOP
from holdfast.gateway.process import _allow_open_files
from holdfast.gateway.reads import READS
from holdfast.gateway.routes import POSTED, QUERIED
from holdfast.sandbox.ports import choose_ports
from holdfast_client.references import derive_reference
from infra.messaging.signed_messages import unpack
from schemas.examples import EXAMPLES
from tests.integration.holdfast.console.certificates import a_certificate
from tests.workflow_support.child_processes import wait_until
from tests.workflow_support.frozen_link import FrozenLink
from tests.workflow_support.http_api import (
    ACCOUNT,
    Api,
    HttpShop,
    add_api_key,
    an_http_shop,
    post_signed,
    problem,
    running_api,
    stalled,
)
from tests.workflow_support.outsider import PASSWORD, Ed25519Key, fresh, signed
from tests.workflow_support.system import sql
from workers.relay.api_check import ApiProbe


@pytest.fixture(scope="module")
def api(system, tmp_path_factory):
    with running_api(system, tmp_path_factory.mktemp("api")) as running:
        yield running


@pytest.fixture(scope="module")
def shops(system, api):
    return an_http_shop(system, api)


@pytest.fixture
def shop(shops):
    return shops[0]


@pytest.fixture
def signer(shops):
    return shops[1]


def answer(response, type_):
    assert response.status_code == 200, response.text
    assert response.json()["type"] == type_
    return response.json()["data"]


def published(system, shop):
    """
    Return the messages that workers have received from shops or quarantined. It first waits until a later
    order is held, so that none is still in flight.
    """
    answer(shop.ask("order.paid", shop.order(), fresh("last")), "order.held")
    seen = sql(system, "SELECT event_id FROM inbox WHERE source ~ '^/shops/' AND event_id !~ '^last-'")
    return set(seen), sql(system, "SELECT count(*) FROM recorded_messages")


def every_request(client):
    """Yield each authenticated route's scope and its response to a valid request."""
    for path, model in POSTED.items():
        yield model.SCOPE, client.post(path.removeprefix("/v1/"), EXAMPLES[model.TYPE])
    for path, model in QUERIED.items():
        yield model.SCOPE, client.http.get(path, params=EXAMPLES[model.TYPE])
    for path, route in READS.items():
        ids = {name: "x-1" for name in ("seller_id", "order_id") if name in route.query.model_fields}
        if path == "/v1/seller-totals":
            ids |= {"from": "2026-01-01T00:00:00Z", "to": "2027-01-01T00:00:00Z"}
        yield " or ".join(route.scopes), client.http.get(path, params=ids)
    yield "orders or sellers", client.get("events")


# --- answers ---


def test_credit_rejected_as_over_limit_needs_a_new_idempotency_key_to_succeed(system, api):
    shop, signer = an_http_shop(system, api)
    order = shop.order()
    key = fresh("e")
    answer(shop.ask("order.paid", order), "order.held")
    seller = order["splits"][0]["seller_id"]
    credit = {
        "credit_id": "c-1",
        "seller_id": seller,
        "amount": 5,
        "currency": order["currency"],
        "reason": "x",
    }
    amount = ("5", "--currency", order["currency"])
    clawback = ("--shop", signer.id, "--seller", seller, "--amount", *amount, "--why", "x")
    system.holdfast_json("clawback", "add", *clawback, "--second-operator", "ben")
    assert problem(shop.ask("credit.requested", credit, key), 422)["reason"] == "over_limit"
    system.holdfast_json("shop", "update", signer.id, "--credit-limit", *amount)
    assert problem(shop.ask("credit.requested", credit, key), 422)["reason"] == "over_limit"
    assert answer(shop.ask("credit.requested", credit), "credit.accepted")["amount"] == 5


def test_an_order_keeps_its_derived_reference_after_a_change_of_prefix(system, api):
    shop, signer = an_http_shop(system, api)

    def send(order_id, key=None):
        return shop.ask("order.paid", order | {"order_id": order_id}, key)

    def reference_of(order_id, key=None):
        answer(send(order_id, key), "order.held")
        return shop.get("order", order_id=order_id).json()["data"]["bank_reference"]

    order = shop.order(bank_reference=None)
    assert "at most 8 letters and digits" in problem(send(1), 400)["detail"]
    for prefix in ("OLD", "NEW"):
        system.holdfast("shop", "update", signer.id, "--reference-prefix", prefix)
    first = reference_of(1, "e-1")
    assert first == derive_reference("OLD", signer.id, "1")
    system.holdfast("shop", "collection", "end", signer.id, "--reference-prefix", "OLD")
    del order["bank_reference"]
    assert reference_of("1", "e-1") == reference_of("1") == first
    assert reference_of("2") == derive_reference("NEW", signer.id, "2")
    for invalid in ("\0", None, ["1"]):
        assert [error["field"] for error in problem(send(invalid), 400)["errors"]] == ["order_id"]


def test_order_response_equals_the_event_in_the_queue_and_feed(shop, signer):
    order = shop.order()
    key = fresh("e")
    response = shop.ask("order.paid", order, key)
    assert answer(response, "order.held")["event_id"] == key
    queued = signer.wait_for_event("order.held", order_id=order["order_id"])
    assert (queued.id, queued.data) == (response.json()["id"], response.json()["data"])
    wait_until(lambda: response.json() in shop.feed()[0], what="the feed has the event")


def test_repeated_request_gets_the_original_response_and_emits_no_new_event(system, shop, signer):
    order = shop.order()
    key = fresh("e")
    first = shop.ask("order.paid", order, key)
    rows = "SELECT count(*) FROM outbox WHERE %s = ANY(event_ids)"
    before = sql(system, rows, first.json()["id"])
    # With the worker stalled, only a stored answer can come back.
    with stalled(system.processes["payment"]):
        reordered = dict(reversed(order.items()))
        assert [shop.post("order.paid", data, key).content for data in (order, reordered)] == [
            first.content
        ] * 2
    published(system, shop)
    assert sql(system, rows, first.json()["id"]) == before


def test_only_a_stored_answer_is_marked_as_replayed(shop):
    order = shop.order()
    key = fresh("e")
    other = order | {"buyer_id": "b-2"}
    requests = [(order, key), (order, key), (order, fresh("e")), (other, key), (other, key)]
    responses = [shop.post("order.paid", *request) for request in requests]
    assert [
        (response.status_code, response.headers.get("idempotent-replayed")) for response in responses
    ] == [
        (200, None),
        (200, "true"),
        (200, "true"),
        (422, None),
        (422, "true"),
    ]


def test_retries_with_different_timestamps_and_api_keys_hold_an_order_once(system, shop, signer, tmp_path):
    order = shop.order()
    key = fresh("e")
    with running_api(system, tmp_path, api_wait_seconds=0.3) as hasty:
        clients = [HttpShop(hasty.url, api_key) for api_key in (shop.key, add_api_key(system, signer.id)[1])]
        with stalled(system.processes["payment"]):
            for client in clients * 2:
                response = client.post("order.paid", order, key)
                assert (response.status_code, response.headers["retry-after"]) == (202, "1")
        answers = {client.ask("order.paid", order, key).content for client in clients}
    published(system, shop)
    assert [json.loads(body)["type"] for body in answers] == ["order.held"]
    stored = sql(system, "SELECT type FROM events WHERE data ->> 'order_id' = %s", order["order_id"])
    assert stored == [("order.held",)]


def test_concurrent_requests_each_get_their_own_answer(shop):
    orders = {fresh("e"): shop.order() for _ in range(20)}
    with ThreadPoolExecutor(16) as pool:
        keys = [*orders, *orders]
        responses = pool.map(lambda key: shop.ask("order.paid", orders[key], key), keys)
        held = [answer(response, "order.held") for response in responses]
    assert [(hold["event_id"], hold["order_id"]) for hold in held] == [
        (k, orders[k]["order_id"]) for k in keys
    ]


def test_a_reused_key_or_order_id_with_other_content_conflicts(shop):
    order = shop.order()
    key = fresh("e")
    first = shop.ask("order.paid", order, key)
    for reused in (key, fresh("e")):
        responses = [shop.ask("order.paid", order | {"buyer_id": "b-2"}, reused) for _ in range(2)]
        refusal = problem(responses[0], 422)
        assert refusal["reason"] == "conflicting_duplicate"
        assert "buyer_id" in refusal["detail"]
        assert (refusal["event"]["type"], responses[1].content) == ("order.rejected", responses[0].content)
    other_type = shop.ask("order.cancelled", {"order_id": order["order_id"]}, key)
    assert problem(other_type, 422)["reason"] == "conflicting_duplicate"
    assert [shop.ask("order.paid", order, event_id).content for event_id in (key, fresh("e"))] == [
        first.content
    ] * 2


def test_order_delivered_response_lists_every_scheduled_hold(shop):
    order = shop.order(splits={"s-1": 100, "s-2": 200, "s-3": 300})
    key = fresh("e")
    shop.ask("order.paid", order)

    def sellers(data, key=None):
        events = shop.ask("order.delivered", {"order_id": order["order_id"], **data}, key).json()
        assert {event["type"] for event in events} == {"hold.scheduled"}
        return sorted(event["data"]["seller_id"] for event in events)

    assert sellers({"seller_ids": ["s-2"]}, key) == ["s-2"]
    assert sellers({}) == ["s-1", "s-2", "s-3"]
    assert sellers({"seller_ids": ["s-2"]}, key) == ["s-2"]
    unknown = shop.ask("order.delivered", {"order_id": order["order_id"], "seller_ids": ["s-9"]})
    assert problem(unknown, 422)["reason"] == "unknown_seller"


def test_repeated_withdrawal_gets_its_original_pending_response_after_approval(system, api):
    shop, signer = an_http_shop(system, api, "--funding", "announced", days=3)
    system.holdfast("shop", "limits", signer.id, "--per-withdrawal", "5.00 CNY")
    key, data = signer.seals(
        {"seller_id": "s-1", "destination_id": "d-1"}, password=PASSWORD, destination=ACCOUNT
    )
    answer(shop.ask("seller.enrolled", data, key), "seller.accepted")
    order = shop.order()
    shop.ask("order.paid", order)
    system.buyers_pay(order)
    signer.wait_for_event("hold.released")

    def withdrawal(password):
        outside = EXAMPLES["withdrawal.requested"] | {"withdrawal_id": fresh("w"), "currency": "CNY"}
        del outside["sealed"]
        return signer.seals(outside, password=password)

    key, data = withdrawal("incorrect horse")
    assert problem(shop.ask("withdrawal.requested", data, key), 422)["reason"] == "wrong_password"
    key, data = withdrawal(PASSWORD)
    assert (
        "password" in problem(shop.post("withdrawal.requested", data | {"password": PASSWORD}), 400)["detail"]
    )
    first = shop.ask("withdrawal.requested", data, key)
    assert answer(first, "withdrawal.pending")["reason"] == "over_limit"
    status = answer(shop.get("withdrawal", withdrawal_id=data["withdrawal_id"]), "withdrawal.status_reported")
    assert status["state"] == "pending"
    for operator in ("ada", "ben"):
        decided = (signer.id, data["withdrawal_id"], "--why", "checked", "--operator", operator)
        system.holdfast("withdrawal", "approve", *decided)
    signer.wait_for_event("withdrawal.accepted")
    assert shop.ask("withdrawal.requested", data, key).content == first.content
    period = {"from": "2020-01-01T00:00:00Z", "to": "2020-02-01T00:00:00+01:00"}
    assert answer(shop.get("statement", seller_id="s-1", **period), "statement.reported")["closing"] == 0


def test_repeated_seller_event_gets_the_response_stored_by_an_earlier_version(system, shop, signer):
    key, data = signer.seals({"seller_id": fresh("s")}, password=PASSWORD, new_password=PASSWORD)
    first = shop.ask("seller.password_changed", data, key)
    move = "UPDATE inbox SET source = %s WHERE event_id = %s"
    sql(system, move, f"/shops/{signer.id}", key)
    try:
        assert shop.post("seller.password_changed", data, key).content == first.content
    finally:
        sql(system, move, f"/shops/{signer.id}#sellers", key)


def test_queries_write_nothing(system, shop):
    order = shop.order(splits={(seller := fresh("s")): 700})
    shop.ask("order.paid", order)
    before = published(system, shop)
    assert answer(shop.get("order", order_id=order["order_id"]), "order.status_reported")["amount"] == 700
    [balance] = answer(shop.get("balance", seller_id=seller), "balance.reported")["balances"]
    assert (balance["held"], balance["available"]) == (700, 0)
    assert problem(shop.get("order", order_id="none"), 422)["reason"] == "unknown_order"
    assert published(system, shop) == before


def test_repeating_a_query_after_its_stored_response_has_expired_gets_422(system, shop):
    key = fresh("e")
    data = {"request_id": "q-1"}
    first = shop.ask("balance.requested", data, key)
    assert answer(first, "balance.reported")["event_id"] == key
    assert first.json()["id"] not in {event["id"] for event in shop.feed()[0]}
    expire = "DELETE FROM events WHERE event_id = %s RETURNING CAST(events AS text)"
    [(row,)] = sql(system, expire, first.json()["id"])
    try:
        assert "new id" in problem(shop.post("balance.requested", data, key), 422)["detail"]
    finally:
        # The audit of the shared system would miss so young an answer after a quarter of an hour.
        sql(system, "INSERT INTO events SELECT (CAST(%s AS events)).*", row)


# --- authentication ---


def test_unregistered_api_key_gets_401_on_every_route(system, api, shop, signer):
    _, other = an_http_shop(system, api)
    seed = shop.key.removeprefix(f"hf_{signer.id}_")
    signing_seed = base64.b64encode(signer.key._private.private_bytes_raw()).decode()
    future = add_api_key(system, signer.id, options=("--not-before", "2100-01-01"))[1]
    wrong = (
        f"hf_{other.id}_{seed}",
        f"hf_nobody_{seed}",
        f"hf_{signer.id}_{signing_seed}",
        future,
        seed,
        "x",
    )
    before = published(system, shop)
    for key in wrong:
        for _, response in every_request(HttpShop(api.url, key)):
            problem(response, 401)
            assert response.headers["www-authenticate"] == "Bearer"
            assert seed not in response.text
    problem(httpx.get(f"{api.url}/v1/events", trust_env=False), 401)
    assert published(system, shop) == before


@pytest.mark.matrix(keep=1)
@pytest.mark.parametrize("scope", ["orders", "sellers"])
def test_api_key_gets_403_outside_its_scope(system, api, scope):
    signer = system.a_shop()
    client = HttpShop(api.url, add_api_key(system, signer.id, scope)[1])
    for needed, response in every_request(client):
        assert response.status_code in ({200, 202, 422} if scope in needed else {403}), response.url


@pytest.mark.parametrize("ending", ["revoked", "expired"])
def test_revoked_or_expired_key_gets_401_even_for_a_stored_response(system, api, shop, signer, ending):
    key_id, key = add_api_key(system, signer.id)
    client = HttpShop(api.url, key)
    order = shop.order()
    event_id = fresh("e")
    answer(client.ask("order.paid", order, event_id), "order.held")
    if ending == "revoked":
        system.holdfast("shop", "key", "revoke", signer.id, key_id)
    else:
        sql(
            system,
            "SELECT end_sender_key('shop', %s, %s, now() + interval '1.2 s', 'ada', '')",
            signer.id,
            key_id,
        )
    ended = """
        SELECT clock_timestamp() > coalesce(revoked_at + interval '1 s', not_after) FROM sender_keys
        WHERE key_id = %s
    """
    wait_until(lambda: sql(system, ended, key_id)[0][0], what="the key has ended")
    problem(client.post("order.paid", order, event_id), 401)
    assert {response.status_code for _, response in every_request(client)} == {401}


def test_shop_cannot_read_another_shops_data(system, api, shop):
    order = shop.order(splits={(seller := fresh("s")): 100})
    key = fresh("e")
    held = shop.ask("order.paid", order, key)
    other, _ = an_http_shop(system, api)
    assert problem(other.get("order", order_id=order["order_id"]), 422)["reason"] == "unknown_order"
    assert problem(other.get("balance", seller_id=seller), 422)["reason"] == "unknown_seller"
    assert answer(other.get("balance"), "balance.reported")["balances"] == []
    assert other.feed()[0] == []
    assert "cursor" in problem(other.get("events", cursor=shop.feed()[1]), 400)["detail"]
    # Its own order, refused for the other shop's prefix, and not the stored answer.
    assert problem(other.ask("order.paid", order, key), 422)["event"]["id"] != held.json()["id"]


def test_api_key_generated_by_the_shop_is_accepted_once_registered(system, api, signer):
    private = Ed25519PrivateKey.generate()
    options = ("--scope", "orders", "--ed25519", Ed25519Key(private).public)
    client = HttpShop(api.url, f"hf_{signer.id}_{base64.b64encode(private.private_bytes_raw()).decode()}")
    problem(client.get("events"), 401)
    added = system.holdfast_json("shop", "api-key", "add", signer.id, *options)
    assert client.get("events").status_code == 200
    assert "api_key" not in added


# --- invalid requests ---


def test_invalid_requests_are_explained_and_not_published(system, shop):
    order = shop.order()
    text = json.dumps(order)
    json_type = {"Content-Type": "application/json"}
    cases = [
        (json.dumps(order | {"amount": 10_000.0}), {}, 400, "amount"),
        (json.dumps(order | {"colour": 1}), {}, 400, "colour"),
        (text[:-1] + ', "amount": 1}', {}, 400, "amount"),
        (text + ', "source": "/shops/other"', {}, 400, "not JSON"),
        (text + ', "traceparent": "x"', {}, 400, "not JSON"),
        *((body, {}, 400, "") for body in ("", "[]", "null", "[" * 50_000, b'{"a": "\xff"}', "1" * 9_000)),
        (text, {"Idempotency-Key": "k" * 256}, 400, "Idempotency-Key"),
        (text, {"Idempotency-Key": ""}, 400, "Idempotency-Key"),
        (text, {"Content-Type": "application/x-www-form-urlencoded"}, 415, "application/json"),
        (text, {"Content-Encoding": "gzip"}, 415, "uncompressed"),
        (text[:-1] + " " * (65_530 - len(text)) + "}", {}, 413, "65536"),
        (text + " " * 70_000, {}, 413, "65536"),
        (iter([text.encode(), b" " * 70_000]), {}, 413, "65536"),
    ]
    before = published(system, shop)
    for body, headers, status, named in cases:
        headers = json_type | {"Idempotency-Key": fresh("e")} | headers  # noqa: PLW2901
        assert (
            named
            in problem(shop.http.post("/v1/order.paid", content=body, headers=headers), status)["detail"]
        )
    problem(shop.post("bank.credited", EXAMPLES["bank.credited"]), 404)
    assert problem(response := shop.get("order.paid"), 405)["title"] == "Method Not Allowed"
    assert response.headers["allow"] == "POST"
    nul = base64.urlsafe_b64encode(b'["2020-01-01T00:00:00Z",["\\u0000","EUR"]]').decode().rstrip("=")
    for path, named in (
        ("order", "order_id"),
        ("order?order_id=1&order_id=2", "twice"),
        ("balance?shop_id=other", "shop_id"),
        ("balance?as_of=2999-01-01T00:00:00Z", "as_of"),
        (f"balance?cursor={nul}", "cursor"),
        ("events?limit=0", "limit"),
        ("events?cursor=abc", "cursor"),
    ):
        assert named in problem(shop.http.get(f"/v1/{path}"), 400)["detail"]
    assert published(system, shop) == before


def test_body_with_a_byte_order_mark_and_crlf_is_accepted(shop):
    body = json.dumps(shop.order(), indent=2).replace("\n", "\r\n").encode("utf-8-sig") + b"\r\n"
    headers = {"Content-Type": "Application/JSON; charset=utf-8", "Idempotency-Key": fresh("e")}
    answer(shop.http.post("/v1/order.paid", content=body, headers=headers), "order.held")


# --- self-signed events ---


def test_a_signed_event_is_passed_on_byte_for_byte(system, api, shop, signer):
    message = signer.message(event := signer.event("order.paid", shop.order(), extension="é"))
    first = post_signed(api, message)
    answer(first, "order.held")
    assert shop.post("order.paid", event["data"], event["id"]).content == first.content
    stored = "SELECT messages FROM signed_messages JOIN inbox USING (proof_id) WHERE event_id = %s"
    [(kept,)] = sql(system, stored, event["id"])
    assert [
        record.message.body for record in unpack(bytes(kept)) if record.message.webhook_id == event["id"]
    ] == [message.body]


def test_signed_batch_is_answered_with_each_events_outcome_in_order(api, shop, signer):
    orders = [shop.order(), shop.order(bank_reference="without the prefix"), shop.order()]
    events = [signer.event("order.paid", order) for order in orders]
    answer(post_signed(api, signer.message(events[0])), "order.held")
    response = post_signed(api, signer.message(*events, batch=True))
    assert [(event["type"], event["data"]["event_id"]) for event in response.json()] == [
        (type_, event["id"])
        for type_, event in zip(("order.held", "order.rejected", "order.held"), events, strict=True)
    ]


def test_signed_event_needs_a_recent_valid_signature_with_the_right_scope(system, api, shop, signer):
    event = signer.event("order.paid", shop.order())
    answer(post_signed(api, signer.message(event)), "order.held")
    sellers_key = Ed25519Key()
    hmac_shop = system.a_shop(scheme="v1")
    system.holdfast("shop", "key", "add", signer.id, "--scope", "sellers", "--ed25519", sellers_key.public)

    def resigned(key, *, age=0, webhook_id=event["id"]):
        message = signer.message(event)
        message.headers = signed(key, webhook_id, message.body, at=int(time.time()) - age)
        return message

    unsigned = signer.message(event)
    altered = signer.message(event)
    unsigned.headers = {}
    altered.body = altered.body + b" "
    invalid = signer.event("order.paid", shop.order(amount=-1))
    before = published(system, shop)
    for message, status, named in (
        (resigned(signer.key, age=330), 401, "old"),
        (resigned(signer.key, age=-360), 401, "ahead"),
        (resigned(Ed25519Key()), 401, "no signature matches"),
        (resigned(sellers_key), 403, "orders"),
        (resigned(signer.key, webhook_id="other"), 400, "webhook-id"),
        (unsigned, 401, "webhook-signature"),
        (altered, 401, "no signature matches"),
        (hmac_shop.message(hmac_shop.event("order.paid", shop.order())), 401, "Ed25519"),
        (signer.message(signer.event("order.paid", shop.order(), source=f"/shops/{hmac_shop.id}")), 401, ""),
        (signer.message(signer.event("bank.credited", {}, source="/banks/sim")), 400, "type"),
        (
            signer.message(signer.event("order.paid", shop.order()), invalid, batch=True),
            400,
            "event 1: amount",
        ),
        (signer.message(*[event] * 257, batch=True), 413, "256"),
    ):
        assert named in problem(post_signed(api, message), status)["detail"]
    assert published(system, shop) == before


# --- limits and outages ---


def test_rate_limited_shop_gets_retry_after_and_other_shops_are_unaffected(system, api, shop, tmp_path):
    other, _ = an_http_shop(system, api)
    with running_api(system, tmp_path, api_requests_per_minute=3, questions_per_minute=1) as strict:
        client = HttpShop(strict.url, shop.key)
        assert [client.get(path).status_code for path in ("balance", "balance", "events")] == [200, 429, 200]
        refused = client.post("order.paid", shop.order())
        assert problem(refused, 429)["reason"] == "too_many"
        assert 0 < int(refused.headers["retry-after"]) <= 20
        assert HttpShop(strict.url, other.key).get("events").status_code == 200


def test_broker_outage_gives_503_for_writes_while_reads_continue(system, shop, tmp_path):
    closed = choose_ports(tmp_path / "closed.json", ["amqp"])["amqp"]
    settings = {"broker_url": f"amqp://a:b@127.0.0.1:{closed}/", "publish_timeout_seconds": 0.3}
    with running_api(system, tmp_path, **settings) as cut_off:
        client = HttpShop(cut_off.url, shop.key)
        refused = client.post("order.paid", shop.order())
        assert "confirm" in problem(refused, 503)["detail"]
        assert refused.headers["retry-after"] == "2"
        assert client.get("balance").status_code == 200
        assert "broker" in httpx.get(f"{cut_off.metrics_url}/readyz", trust_env=False).text
        assert client.get("keys").status_code == 200
        assert ApiProbe(cut_off.url).find_problem() == "status 503"


def test_relays_check_fails_while_the_apis_broker_is_silent(system, tmp_path):
    link = FrozenLink(system.environment["HOLDFAST_BROKER_URL"])
    with closing(link), running_api(system, tmp_path, broker_url=link.url) as api:
        probe = ApiProbe(f"{api.url}/v1")
        wait_until(lambda: probe.find_problem() is None, what="the check passes")
        link.freeze()
        assert ApiProbe(api.url, timeout_seconds=0.5).find_problem() is not None
        link.thaw()
        wait_until(lambda: probe.find_problem() is None, what="the check passes again")


def test_without_the_database_no_key_is_accepted(system, shop, tmp_path):
    with running_api(system, tmp_path, key_cache_seconds=0.001) as alone:
        client = HttpShop(alone.url, shop.key)
        assert client.get("events").status_code == 200
        login = psycopg.conninfo.conninfo_to_dict(alone._environment["HOLDFAST_DATABASE_URL"])["user"]
        sql(system, f'ALTER ROLE "{login}" NOLOGIN')
        sql(system, "SELECT pg_terminate_backend(pid, 5000) FROM pg_stat_activity WHERE usename = %s", login)
        assert {response.status_code for _, response in every_request(client)} == {503}
        assert ApiProbe(alone.url).find_problem() == "status 503"
        sql(system, f'ALTER ROLE "{login}" LOGIN')
        wait_until(lambda: client.get("events").status_code == 200, what="the API recovers")


def resident_mib(process):
    return int(Path(f"/proc/{process.pid}/statm").read_text().split()[1]) * 4 / 1024


async def post_raw(api, shop, order):
    body = json.dumps(order)
    reader, writer = await asyncio.open_connection("127.0.0.1", api.port)
    writer.write(
        f"POST /v1/order.paid HTTP/1.1\r\nHost: a\r\nAuthorization: Bearer {shop.key}\r\n"
        f"Idempotency-Key: {order['order_id']}\r\nContent-Type: application/json\r\n"
        f"Content-Length: {len(body)}\r\n\r\n{body}".encode()
    )
    status = int((await reader.readline()).split()[1])
    writer.close()
    return status


@pytest.mark.release
def test_thousand_waiting_requests_use_little_memory_and_block_no_other_shop(system, api, tmp_path):
    _allow_open_files(4_000)
    (busy, _) = an_http_shop(system, api)
    (other, _) = an_http_shop(system, api)

    async def flood(patient):
        orders = [busy.order() for _ in range(MAX_REQUESTS_OF_A_SHOP + 1)]
        with stalled(system.processes["payment"]):
            requests = [asyncio.create_task(post_raw(patient, busy, order)) for order in orders]
            [refused], waiting = await asyncio.wait(requests, return_when=asyncio.FIRST_COMPLETED)
            assert refused.result() == 429
            assert HttpShop(patient.url, other.key).get("events").status_code == 200
            peak = resident_mib(patient)
        return peak, set(await asyncio.gather(*waiting))

    with running_api(system, tmp_path, api_wait_seconds=20) as patient:
        HttpShop(patient.url, busy.key).ask("order.paid", busy.order())
        before = resident_mib(patient)
        peak, statuses = asyncio.run(flood(patient))
        metrics = httpx.get(f"{patient.metrics_url}/metrics", trust_env=False).text
    assert statuses <= {200, 202}
    assert peak - before < 60
    assert "holdfast_api_requests_in_progress 0.0" in metrics
    assert 'holdfast_api_requests_total{route="/v1/order.paid",status="429"} 1.0' in metrics


# --- the process ---


def test_two_api_processes_serve_tls_on_one_port(system, shop, tmp_path):
    certificate, key = a_certificate(tmp_path).values()
    tls = {"api_tls_certificate": certificate, "api_tls_key": key}
    with (
        running_api(system, tmp_path, **tls) as first,
        running_api(system, tmp_path, api_port=first.port, **tls),
    ):
        trusted = ssl.create_default_context(cafile=certificate)
        response = httpx.get(f"https://127.0.0.1:{first.port}/v1/keys", verify=trusted, trust_env=False)
    assert response.json() == system.holdfast_json("keys", "public")


def test_api_refuses_clients_other_than_its_configured_proxies(system, tmp_path):
    for proxies, status in (("192.0.2.1", 403), ("192.0.2.1,127.0.0.0/8", 200)):
        with running_api(system, tmp_path, api_proxies=proxies) as proxied:
            assert httpx.get(f"{proxied.url}/v1/keys", trust_env=False).status_code == status


def test_api_refuses_to_start_on_a_network_address_without_tls(system, tmp_path):
    exposed = Api(system.environment, tmp_path, api_address="192.0.2.1")
    exposed.start()
    assert exposed.ends_by_itself() == 2
    assert "HOLDFAST_API_TLS_CERTIFICATE" in exposed.log
