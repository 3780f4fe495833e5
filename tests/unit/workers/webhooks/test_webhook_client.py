"""Requests to an endpoint on loopback: signatures, TLS, time-outs and the check of resolved addresses."""

import asyncio
import json
import socket
import ssl
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from datetime import UTC, datetime
from http.server import HTTPServer
from pathlib import Path
from uuid import uuid4

import httpx
import pytest

from infra.crypto.signatures import parse_hmac_secret
from infra.messaging.outbox import StoredEvent
from infra.tls import verifying_context
from tests.integration.holdfast.console.certificates import a_certificate
from tests.workflow_support.webhook_receiver import Receiver, a_secret
from workers.webhooks.client import EndpointClient, compose

SECRET = a_secret()
EVENT = StoredEvent(uuid4(), "acme", "order.held", datetime.now(UTC), '{"order_id": "订单-1"}')
TRUSTS_NOTHING = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)


def post(url, *, tls=TRUSTS_NOTHING, addresses=("127.0.0.1",), is_production=True, **options):
    """Return the status of one request. No name is really resolved."""

    async def resolve(_host):
        if not addresses:
            raise socket.gaierror
        return addresses

    async def send():
        client = EndpointClient(url, tls, is_production=is_production, resolve=resolve, **options)
        try:
            return await client.post(*compose(EVENT, [parse_hmac_secret(SECRET)], datetime.now(UTC)))
        finally:
            await client.close()

    return asyncio.run(send()).status


@pytest.fixture
def receiver():
    with closing(Receiver(SECRET)) as receiver:
        yield receiver


def test_the_request_goes_to_the_checked_address_under_the_urls_name(receiver, monkeypatch):
    monkeypatch.setenv("ALL_PROXY", receiver.url)
    assert post(f"http://shop.invalid:{receiver.port}/hooks?a=b") == "HTTP 204"
    [request] = receiver.requests
    assert (request.path, request.headers["host"]) == ("/hooks?a=b", f"shop.invalid:{receiver.port}")
    assert request.headers["webhook-id"] == request.event["id"] == str(EVENT.event_id)
    assert request.event["data"] == {"order_id": "订单-1"}


def test_a_redirect_is_not_followed(receiver):
    receiver.answer = lambda _event: 307
    assert (post(receiver.url), len(receiver.requests)) == ("HTTP 307", 1)


def test_the_certificate_is_verified_for_the_urls_name(tmp_path):
    certificate, key = a_certificate(tmp_path).values()
    serving = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    serving.load_cert_chain(certificate, key)
    with closing(Receiver(SECRET, tls=serving)) as receiver:
        trusting = verifying_context(certificate)
        assert post(receiver.url) == "invalid certificate"
        # The certificate is for the address, not for this name.
        assert post(f"https://shop.invalid:{receiver.port}/", tls=trusting) == "invalid certificate"
        assert post(receiver.url, tls=trusting) == "HTTP 204"
        assert len(receiver.requests) == 1


@pytest.fixture
def asked(monkeypatch):
    """Replace the transport, so that nothing connects anywhere; return the hosts that it is asked for."""
    hosts = []

    async def refuse(_transport, request):
        hosts.append(request.url.host)
        raise httpx.ConnectError("refused")

    monkeypatch.setattr(httpx.AsyncHTTPTransport, "handle_async_request", refuse)
    return hosts


@pytest.mark.parametrize(
    ("scheme", "addresses", "status"),
    [
        ("https", ["192.0.2.1", "169.254.0.1"], "link-local or metadata address"),
        ("http", ["192.0.2.1"], "remote address without HTTPS"),
        ("https", [], "host not found"),
    ],
)
def test_nothing_is_sent_if_a_name_resolves_to_a_forbidden_address(asked, scheme, addresses, status):
    assert (post(f"{scheme}://shop.invalid/", addresses=addresses), asked) == (status, [])


def test_each_address_is_tried_in_turn(asked):
    addresses = ["2001:db8::1", "192.0.2.1"]
    assert (post("https://shop.invalid/", addresses=addresses), asked) == ("connection failed", addresses)


def test_the_address_that_answered_is_tried_first_by_later_clients(monkeypatch):
    hosts, known = [], {}

    async def answer_on_one(_transport, request):
        hosts.append(request.url.host)
        if request.url.host != "127.0.0.1":
            raise httpx.ConnectTimeout("silent")
        return httpx.Response(204, stream=httpx.ByteStream(b""))

    monkeypatch.setattr(httpx.AsyncHTTPTransport, "handle_async_request", answer_on_one)
    for _ in range(2):
        assert (
            post("https://shop.invalid/", addresses=["::1", "127.0.0.1"], last_addresses=known) == "HTTP 204"
        )
    assert hosts == ["::1", "127.0.0.1", "127.0.0.1"]


@pytest.mark.system
@pytest.mark.parametrize(
    ("beginning", "status"),
    [
        (b"HTTP/1.1 200 OK\r\nx: ", "timeout"),
        (b"HTTP/1.1 200 OK\r\ncontent-length: 99999999\r\n\r\n", "HTTP 200"),
        (b"secret text\r\n\r\n", "no valid response"),
    ],
)
def test_an_endless_response_ends_with_a_fixed_status(beginning, status):
    done = threading.Event()

    def drip(server):
        with suppress(OSError), server.accept()[0] as connection:
            connection.sendall(beginning)
            while not done.wait(0.05):
                connection.sendall(b"x")

    with socket.create_server(("127.0.0.1", 0)) as server:
        threading.Thread(target=drip, args=(server,), daemon=True).start()
        try:
            url = f"http://127.0.0.1:{server.getsockname()[1]}/"
            assert post(url, timeout_seconds=0.5 if status == "timeout" else 30) == status
        finally:
            done.set()


def test_the_receiver_in_the_manual_accepts_only_signed_events_that_it_has_stored(monkeypatch, tmp_path):
    page = (Path(__file__).parents[4] / "docs/shops/integrate.md").read_text(encoding="utf-8")
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("SHOP_FILE", "shop.json")
    Path("shop.json").write_text(json.dumps({"shop": "acme", "webhook_secret": SECRET}))
    names = {"__name__": "receive"}
    exec(page.split("```python\n")[1].split("```")[0], names)  # noqa: S102 - our own page
    with (
        HTTPServer(("127.0.0.1", 0), names["WebhookRoute"]) as server,
        closing(names["database"]) as database,
        ThreadPoolExecutor(1) as holdfast,
    ):
        url = f"http://127.0.0.1:{server.server_port}/webhooks"

        def respond_to(send):
            # The receiver's database belongs to this thread.
            status = holdfast.submit(send)
            server.handle_request()
            return status.result()

        assert respond_to(lambda: httpx.post(url, content=b"{}", trust_env=False).status_code) == 401
        database.execute("PRAGMA query_only = on")
        assert not respond_to(lambda: post(url)).startswith("HTTP 2")
        database.execute("PRAGMA query_only = off")
        assert respond_to(lambda: post(url)) == "HTTP 204"
        assert database.execute("SELECT * FROM handled").fetchall() == [(str(EVENT.event_id),)]
