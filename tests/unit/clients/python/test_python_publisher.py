"""The client's `Publisher` against an HTTP server that simulates a slow or failing API."""

import asyncio
import base64
import json
import multiprocessing
import os
import threading
import time
import traceback
import uuid
from concurrent.futures import Future
from contextlib import ExitStack
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from types import SimpleNamespace

import pytest

from holdfast_client import (
    BadKey,
    InvalidData,
    NoAnswer,
    Publisher,
    Refused,
    SigningKey,
    Unavailable,
    generate_key,
)
from holdfast_client.keys import HoldfastKeys, generate_api_key
from tests.workflow_support.child_processes import wait_until

KEY = SigningKey(base64.b64encode(bytes([7]) * 32).decode())
ANSWER = {"id": "a-1", "type": "order.closed", "data": {}}
CANCEL = ("order.cancelled", {"order_id": "o-1"})
NO_RESPONSE = (0, None)
ACCEPTED = (202, {"detail": "accepted"})


@pytest.fixture
def api():
    """
    An API that returns `responses` in order and then repeats the last; each is a status and a body.

    An event whose id is in `held` waits for that future, and gets its result as the response.
    """
    played = SimpleNamespace(
        responses=[(200, ANSWER)], requests=[], retry_after="0", is_open=threading.Event(), held={}
    )
    played.is_open.set()

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self):
            body = self.rfile.read(int(self.headers["Content-Length"]))
            played.requests.append(
                (self.path, {name.lower(): value for name, value in self.headers.items()}, body)
            )
            played.is_open.wait()
            if held := played.held.get(self.headers["webhook-id"]):
                status, content = held.result(timeout=60)
            else:
                status, content = played.responses.pop(0) if played.responses[1:] else played.responses[0]
            if status:
                self.send_response_only(status)
                self.send_header("Retry-After", played.retry_after)
                self.end_headers()
                self.wfile.write((content if isinstance(content, str) else json.dumps(content)).encode())

    class Server(ThreadingHTTPServer):
        request_queue_size = 128

    with Server(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=[0.01]).start()
        played.url = f"http://127.0.0.1:{server.server_port}"
        yield played
        played.is_open.set()
        server.shutdown()


@pytest.fixture
def connect(api, tmp_path, monkeypatch):
    # So no backlog in the shop's queue can delay a request.
    monkeypatch.setattr("pika.Connection.__init__", lambda *_, **__: pytest.fail("it connects to the broker"))
    public = base64.urlsafe_b64encode(base64.b64decode(KEY.public_key)).decode().rstrip("=")
    jwks = [{"kid": use, "use": use, "kty": "OKP", "crv": "X25519", "x": public} for use in ("sig", "enc")]
    (tmp_path / "keys.json").write_text(json.dumps({"keys": jwks}))
    options = {"shop": "acme", "key": KEY, "holdfast_keys": tmp_path / "keys.json", "api_url": api.url}
    with ExitStack() as leaving:
        yield lambda broker_url="amqp://unused.invalid", **changes: leaving.enter_context(
            Publisher(broker_url, **options | changes)
        )


@pytest.mark.system
def test_request_is_retried_with_the_same_body_until_answered(api, connect, tmp_path):
    api.responses = [(202, {}), (429, {}), (503, {}), NO_RESPONSE, (502, "<html>"), (200, [ANSWER, {}])]
    assert connect().request("seller.enrolled", {}, secrets={"password": "x" * 8}).envelope == ANSWER
    paths, headers, bodies = zip(*api.requests, strict=True)
    assert paths == ("/v1/events",) * 6
    assert len(set(bodies)) == 1
    assert all(
        HoldfastKeys(tmp_path / "keys.json").has_signed(signed_headers, bodies[0])
        for signed_headers in headers
    )
    assert int(headers[-1]["webhook-timestamp"]) > int(headers[0]["webhook-timestamp"])


@pytest.mark.system
@pytest.mark.parametrize(
    ("responses", "expected"),
    [([(202, {})], NoAnswer), ([(202, {}), (503, {})], NoAnswer), ([(429, {})], Unavailable)],
)
def test_request_raises_an_error_with_its_event_id_at_the_deadline(responses, expected, api, connect):
    api.responses = list(responses)
    with pytest.raises(expected) as error:
        connect(timeout_seconds=0.3).request(*CANCEL, event_id="e-1")
    assert error.value.event_id == "e-1"


def test_request_respects_retry_after_and_logs_the_outage(api, connect, caplog):
    api.responses = [(503, {"detail": "the database is down"})]
    api.retry_after = "3600"
    with pytest.raises(Unavailable, match="the database is down"):
        connect().request(*CANCEL)
    assert len(api.requests) == 1
    assert "the database is down" in caplog.text


@pytest.mark.parametrize("response", [(200, "<html>"), (200, {}), (301, ""), (400, "<html>"), (404, "")])
def test_request_fails_on_a_response_that_is_not_from_holdfast(response, api, connect):
    api.responses = [response]
    with pytest.raises(Refused, match="check api_url"):
        connect().request(*CANCEL)


@pytest.mark.parametrize(
    "response",
    [
        (202, {"detail": "accepted"}),
        # An older API ignores the preference.
        (200, ANSWER),
        (422, {"event": ANSWER | {"type": "cancellation.rejected", "data": {"reason": "unknown_order"}}}),
    ],
)
def test_http_publish_returns_once_the_api_has_the_event(response, api, connect):
    api.responses = [(503, {}), response]
    assert connect(broker_url=None).publish(*CANCEL, event_id="e-1") == "e-1"
    assert [headers["prefer"] for _, headers, _ in api.requests] == ["respond-async"] * 2


@pytest.mark.parametrize("response", [(200, "<html>"), (202, ""), (204, ""), (301, ""), (422, "<html>")])
def test_publish_fails_on_a_response_that_is_not_from_holdfast(response, api, connect):
    api.responses = [response]
    with pytest.raises(Refused, match="check api_url"):
        connect(broker_url=None).publish(*CANCEL)


def test_http_publish_error_has_the_event_id_if_the_api_is_unavailable(api, connect):
    api.responses = [NO_RESPONSE]
    with pytest.raises(Unavailable) as error:
        connect(broker_url=None, timeout_seconds=0).publish(*CANCEL, event_id="e-1")
    assert error.value.event_id == "e-1"


def test_http_publisher_requires_an_api_url_and_an_ed25519_key(connect):
    with pytest.raises(ValueError, match="api_url"):
        connect(broker_url=None, api_url=None)
    with pytest.raises(BadKey, match="Ed25519"):
        connect(broker_url=None, key=SigningKey("whsec_" + "A" * 32))


@pytest.mark.usefixtures("connect")
@pytest.mark.parametrize(
    ("broker", "files", "expected"),
    [
        ({}, ["acme.key"], "acme.key"),
        ({}, ["acme.key", "acme.api-key"], "acme.api-key"),
        ({"broker_url": "amqp://unused.invalid"}, ["acme.api-key"], "acme.api-key"),
        ({"broker_url": "amqp://unused.invalid"}, ["acme.key", "acme.api-key"], "acme.key"),
    ],
)
def test_publisher_signs_with_the_key_beside_the_shop_file(broker, files, expected, api, tmp_path):
    shop_file = tmp_path / "acme.holdfast.json"
    keys = json.loads((tmp_path / "keys.json").read_text())
    shop_file.write_text(json.dumps({"shop": "acme", "api_url": api.url} | broker | keys))
    with pytest.raises(BadKey, match="keygen " + ("/" if broker else "--bearer acme")):
        Publisher.from_file(shop_file)
    for name in files:
        if name.endswith("api-key"):
            generate_api_key("acme", tmp_path / name)
        else:
            generate_key(tmp_path / name)
    with Publisher.from_file(shop_file) as publisher:
        publisher.request(*CANCEL, event_id="e-1")
    [(_, headers, body)] = api.requests
    signed = SigningKey.from_file(tmp_path / expected).sign("e-1", int(headers["webhook-timestamp"]), body)
    assert headers["webhook-signature"] == signed["webhook-signature"]
    assert "authorization" not in headers


def test_misconfigured_publisher_raises_before_sending_anything(api, connect):
    with pytest.raises(ValueError, match="api_url"):
        connect(api_url=None).request(*CANCEL)
    with pytest.raises(BadKey, match="Ed25519"):
        connect(key=SigningKey("whsec_" + "A" * 32)).request(*CANCEL)
    with pytest.raises(ValueError, match="page_url"):
        connect().create_seller_link("s-1", return_url="https://a.example")
    with pytest.raises(ValueError, match="api_url"):
        connect(api_url="escrow.example.com")
    assert api.requests == []


def test_uuids_become_strings_and_request_id_defaults_to_the_event_id(api, connect):
    publisher = connect(reference_prefix="ACME")
    id_ = uuid.uuid4()
    publisher.request("order.status_requested", {"order_id": id_}, event_id=id_)
    publisher.request("balance.requested", {"request_id": "mine"})
    publisher.request("order.paid", {"order_id": id_, "splits": [{"seller_id": id_}]})
    query, own, order = (json.loads(body)["data"] for *_, body in api.requests)
    assert (query, own) == ({"order_id": str(id_), "request_id": str(id_)}, {"request_id": "mine"})
    assert order["splits"] == [{"seller_id": str(id_)}]
    assert order["bank_reference"] == publisher.payment_reference(id_)


def test_payment_reference_matches_the_manual_and_needs_prefix_and_order_id(connect):
    assert connect(reference_prefix="ACME").payment_reference("o-1") == "RF41ACME65KENK9NCXNW4"
    with pytest.raises(ValueError, match="reference_prefix"):
        connect().payment_reference("o-1")
    with pytest.raises(ValueError, match="order_id"):
        connect(reference_prefix="ACME").payment_reference(None)


def test_slow_answers_block_neither_the_event_loop_nor_publishing(api, connect, monkeypatch):
    monkeypatch.setattr("holdfast_client.publisher._REQUEST_THREADS", 2)
    monkeypatch.setattr("holdfast_client.broker.Broker.run", lambda *_, **__: None)
    api.is_open.clear()

    async def main():
        publisher = connect()
        requests = asyncio.gather(*(publisher.request_async(*CANCEL) for _ in range(3)))
        while len(api.requests) < 2:  # noqa: ASYNC110 - another thread counts them
            await asyncio.sleep(0.01)
        assert await publisher.publish_async(*CANCEL, event_id="e-1") == "e-1"
        assert not requests.done()
        api.is_open.set()
        return await requests

    assert [answer.envelope for answer in asyncio.run(main())] == [ANSWER] * 3


@pytest.mark.system
def test_queued_call_times_out_at_its_own_deadline_without_being_sent(connect, monkeypatch):
    sent = []
    confirm = threading.Event()
    monkeypatch.setattr(
        "holdfast_client.broker.Broker.run",
        lambda *_, **__: (sent.append(time.monotonic()), confirm.wait(60)),
    )

    async def main():
        async with connect(timeout_seconds=0) as publisher:
            first, second = (
                asyncio.create_task(publisher.publish_async(*CANCEL, event_id=n)) for n in (1, 2)
            )
            with pytest.raises(Unavailable) as error:
                await second
            confirm.set()
            assert (await first, error.value.event_id) == ("1", "2")

    asyncio.run(main())
    assert len(sent) == 1


@pytest.fixture
def proxied(api, connect, monkeypatch):
    """A publisher for a name that only its proxy, which is `api`, can reach."""
    for name in list(os.environ):
        if name.lower().endswith("_proxy"):
            monkeypatch.delenv(name)
    monkeypatch.setenv("HTTP_PROXY", api.url)
    return connect(broker_url=None, api_url="http://holdfast.invalid", timeout_seconds=0)


@pytest.mark.parametrize("method", ["publish", "request", "publish_async", "request_async"])
@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("NO_PROXY", "hunter2.invalid,fd00::/8"),
        ("no_proxy", "hunter2.invalid,[::1]"),
        ("ALL_PROXY", "socks5://shop:hunter2@{address}"),
        ("all_proxy", "socks://hunter2@{address}"),
        ("HTTPS_PROXY", "http://shop:hunter2#@{address}"),
    ],
)
def test_unusable_proxy_variable_is_named_without_its_value(
    api, proxied, monkeypatch, caplog, *, method, name, value
):
    monkeypatch.setenv(name, value.format(address=api.url.removeprefix("http://")))
    send = getattr(proxied, method)

    def call():
        result = send(*CANCEL, event_id="e-1")
        return asyncio.run(result) if asyncio.iscoroutine(result) else result

    with pytest.raises(Unavailable, match=name) as raised:
        call()
    assert raised.value.event_id == "e-1"
    assert "HTTP_PROXY" not in str(raised.value)
    assert name in caplog.text
    assert "hunter2" not in "".join(traceback.format_exception(raised.value)) + caplog.text
    assert api.requests == []

    monkeypatch.delenv(name)
    call()
    assert len(api.requests) == 1


def test_error_names_a_proxy_that_drops_the_connection(api, proxied):
    api.responses = [NO_RESPONSE]
    with pytest.raises(Unavailable, match="HTTP_PROXY"):
        proxied.publish(*CANCEL)


def test_error_names_a_proxy_with_a_malformed_host(api, proxied, monkeypatch):
    monkeypatch.setenv("HTTP_PROXY", api.url.replace(".1:", "..1:"))
    with pytest.raises(Unavailable, match="HTTP_PROXY"):
        proxied.publish(*CANCEL)


def test_api_on_loopback_ignores_proxy_variables(connect, monkeypatch):
    monkeypatch.setenv("no_proxy", "fd00::/8")
    assert connect().request(*CANCEL).envelope == ANSWER


def received(api):
    return [headers["webhook-id"] for _, headers, _ in api.requests]


async def start(publisher, event_id, order_id=None):
    """Return the task of a call that has taken its place in the publisher's queue."""
    call = publisher.publish_async("order.cancelled", {"order_id": order_id}, event_id=event_id)
    task = asyncio.create_task(call)
    await asyncio.sleep(0)
    return task


async def start_held(api, publisher, event_id, order_id=None):
    """Return the task of a call that the API has received, and does not respond to yet."""
    api.held[event_id] = Future()
    task = await start(publisher, event_id, order_id)
    await asyncio.to_thread(wait_until, lambda: event_id in received(api), f"{event_id} arrives")
    return task


def test_call_waits_only_for_earlier_calls_of_its_order(api, connect):
    async def main():
        publisher = connect(broker_url=None)
        order = await start_held(api, publisher, "order", 17)
        refund = await start(publisher, "refund", "17")
        dispute = await start(publisher, "dispute", 17)
        await publisher.publish_async(*CANCEL, event_id="other")
        assert received(api) == ["order", "other"]
        api.held["order"].set_result(ACCEPTED)
        await asyncio.gather(order, refund, dispute)

    asyncio.run(main())
    assert received(api) == ["order", "other", "refund", "dispute"]


def test_call_without_an_order_waits_for_all_earlier_calls(api, connect):
    async def main():
        publisher = connect(broker_url=None)
        first = await start_held(api, publisher, "first", "o-2")
        second = await start_held(api, publisher, "second", "o-3")
        resolution = await start(publisher, "resolution")
        api.held["second"].set_result(ACCEPTED)
        await second
        await publisher.publish_async(*CANCEL, event_id="later")
        assert received(api) == ["first", "second", "later"]
        api.held["first"].set_result(ACCEPTED)
        await asyncio.gather(first, resolution)

    asyncio.run(main())
    assert received(api)[-1] == "resolution"


def test_calls_queued_behind_a_failed_call_fail_unsent_but_later_ones_succeed(api, connect):
    api.retry_after = "3600"

    async def main():
        publisher = connect(broker_url=None)
        calls = {"order": await start_held(api, publisher, "order", "o-1")}
        calls["refund"] = await start(publisher, "refund", "o-1")
        calls["resolution"] = await start(publisher, "resolution")
        other = await start_held(api, publisher, "other", "o-2")
        other_refund = await start(publisher, "other refund", "o-2")
        api.held["order"].set_result((503, {}))
        for event_id, call in calls.items():
            with pytest.raises(Unavailable) as raised:
                await call
            assert raised.value.event_id == event_id
        api.held["other"].set_result(ACCEPTED)
        await asyncio.gather(other, other_refund)
        await publisher.publish_async(*CANCEL, event_id="repeat")

    asyncio.run(main())
    assert received(api) == ["order", "other", "other refund", "repeat"]


@pytest.mark.parametrize(("status", "error"), [(400, InvalidData), (403, Refused)])
def test_permanently_refused_event_does_not_block_a_later_dispute(api, connect, status, error):
    async def main():
        publisher = connect(broker_url=None)
        delivery = await start_held(api, publisher, "delivery", "o-1")
        dispute = await start(publisher, "dispute", "o-1")
        api.held["delivery"].set_result((status, {"detail": "no"}))
        with pytest.raises(error):
            await delivery
        assert await dispute == "dispute"

    asyncio.run(main())


def test_call_cancelled_in_flight_still_blocks_its_orders_later_calls(api, connect):
    async def main():
        publisher = connect(broker_url=None)
        order = await start_held(api, publisher, "order", "o-2")
        refund = await start(publisher, "refund", "o-2")
        order.cancel()
        await publisher.publish_async(*CANCEL, event_id="other")
        assert received(api) == ["order", "other"]
        api.held["order"].set_result(ACCEPTED)
        assert await refund == "refund"

    asyncio.run(main())


def test_call_cancelled_while_queued_fails_the_calls_behind_it(api, connect):
    async def main():
        publisher = connect(broker_url=None)
        order = await start_held(api, publisher, "order", "o-1")
        dispute = await start(publisher, "dispute", "o-1")
        resolution = await start(publisher, "resolution")
        dispute.cancel()
        with pytest.raises(Unavailable, match="dispute"):
            await resolution
        repeat = await start(publisher, "repeat", "o-1")
        api.held["order"].set_result(ACCEPTED)
        await asyncio.gather(order, repeat)

    asyncio.run(main())
    assert received(api) == ["order", "repeat"]


@pytest.mark.system
def test_call_behind_a_hanging_call_for_its_order_times_out_unsent(connect, monkeypatch):
    sent = []
    confirm = threading.Event()
    monkeypatch.setattr(
        "holdfast_client.api.Api.publish", lambda _api, event, *_: (sent.append(event.id), confirm.wait(60))
    )

    async def main():
        async with connect(broker_url=None, timeout_seconds=0) as publisher:
            order = await start(publisher, "order", "o-1")
            with pytest.raises(Unavailable, match="still waiting"):
                await publisher.publish_async(*CANCEL, event_id="refund")
            confirm.set()
            await order

    asyncio.run(main())
    assert sent == ["order"]


def test_up_to_32_events_are_published_concurrently_while_64_requests_await_answers(api, connect):
    api.is_open.clear()

    async def main():
        publisher = connect(broker_url=None)
        requests = [asyncio.create_task(publisher.request_async(*CANCEL)) for _ in range(64)]
        events = [await start(publisher, f"e-{number}", number) for number in range(40)]
        await asyncio.to_thread(wait_until, lambda: len(api.requests) >= 96, "both pools are busy")
        assert sum("prefer" in headers for _, headers, _ in api.requests) == 32
        api.is_open.set()
        await asyncio.gather(*requests, *events)

    asyncio.run(main())


def test_calls_stay_in_sequence_across_event_loops_and_close_waits_for_them(api, connect):
    publisher = connect(broker_url=None)
    asyncio.run(start_held(api, publisher, "order", "o-2"))

    async def main():
        refund = await start(publisher, "refund", "o-2")
        await publisher.publish_async(*CANCEL, event_id="other")
        closing = asyncio.create_task(asyncio.to_thread(publisher.close))
        await asyncio.sleep(0)
        api.held["order"].set_result(ACCEPTED)
        await closing
        assert received(api) == ["order", "other", "refund"]
        await refund
        assert await publisher.publish_async(*CANCEL, event_id="reopened") == "reopened"

    asyncio.run(main())


@pytest.mark.system
@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_forked_process_does_not_wait_for_its_parents_calls(api, connect):
    publisher = connect(broker_url=None)
    asyncio.run(start_held(api, publisher, "parent", "o-1"))

    def publish_and_close():
        asyncio.run(publisher.publish_async(*CANCEL, event_id="child"))
        publisher.close()

    child = multiprocessing.get_context("fork").Process(target=publish_and_close, daemon=True)
    child.start()
    child.join(60)
    api.held["parent"].set_result(ACCEPTED)
    assert child.exitcode == 0
    assert received(api) == ["parent", "child"]
