"""Requests to an endpoint on loopback: signatures, TLS, time-outs and the check of resolved addresses."""

import asyncio
import json
import logging
import socket
import ssl
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass, field
from datetime import UTC, datetime
from http.server import HTTPServer
from ipaddress import ip_address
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
EVENT = StoredEvent(
    event_id=uuid4(),
    shop_id="acme",
    type="order.held",
    occurred_at=datetime.now(UTC),
    data='{"order_id": "订单-1"}',
)
TRUSTS_NOTHING = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)


@dataclass
class Network:
    """The addresses that were connected to, and the names that the system's resolver was asked for."""

    addresses: list = field(default_factory=list)
    names: list = field(default_factory=list)
    failure: type[OSError] = ConnectionRefusedError


@pytest.fixture(autouse=True)
def network(monkeypatch):
    """Let sockets reach only 127.0.0.1, and resolve no name. This lies below any HTTP library."""
    network = Network()
    real_connect = socket.socket.connect
    real_getaddrinfo = socket.getaddrinfo

    def connect(sock, address):
        network.addresses.append(address[0])
        if address[0] != "127.0.0.1":
            raise network.failure
        real_connect(sock, address)

    def getaddrinfo(host, *arguments, **options):
        name = host.decode() if isinstance(host, bytes) else host
        try:
            ip_address(name)
        except ValueError:
            network.names.append(name)
            raise socket.gaierror from None
        return real_getaddrinfo(host, *arguments, **options)

    monkeypatch.setattr(socket.socket, "connect", connect)
    monkeypatch.setattr(socket, "getaddrinfo", getaddrinfo)
    return network


def a_client(url, *, tls=TRUSTS_NOTHING, addresses=("127.0.0.1",), is_production=True, **options):
    async def resolve(_host):
        if not addresses:
            raise socket.gaierror
        return addresses

    return EndpointClient(url, tls, is_production=is_production, resolve=resolve, **options)


async def status_of(client):
    attempt = await client.post(*compose(EVENT, [parse_hmac_secret(SECRET)], datetime.now(UTC)))
    return attempt.status


def post_several(url, count, *, between=lambda: None, **options):
    """Return the statuses of one client's requests; `between` runs in a thread before each later one."""

    async def send():
        client = a_client(url, **options)
        try:
            statuses = [await status_of(client)]
            for _ in range(count - 1):
                await asyncio.to_thread(between)
                # A thread that ends at once is awaited without a turn of the loop. Any timer makes it read.
                await asyncio.sleep(0.001)
                statuses.append(await status_of(client))
            return statuses
        finally:
            await client.close()

    return asyncio.run(send())


def post(url, **options):
    """Return the status of one request."""
    return post_several(url, 1, **options)[0]


@contextmanager
def raw_endpoint(*scripts):
    """Serve one connection with each function in turn; yield the URL."""

    def serve(server):
        for script in scripts:
            with suppress(OSError), server.accept()[0] as connection:
                script(connection)

    with socket.create_server(("127.0.0.1", 0)) as server:
        threading.Thread(target=serve, args=(server,), daemon=True).start()
        yield f"http://127.0.0.1:{server.getsockname()[1]}/"


def read_request(connection):
    request = b""
    while not request.endswith(b"}}"):
        received = connection.recv(4096)
        if not received:
            raise ConnectionResetError
        request += received
    return request


def answering(response, requests=None):
    """Return a script that gives every request this response, and adds the request to `requests`."""

    def script(connection):
        while True:
            request = read_request(connection)
            if requests is not None:
                requests.append(request)
            connection.sendall(response)

    return script


@pytest.fixture
def receiver():
    with closing(Receiver(SECRET)) as receiver:
        yield receiver


def test_request_goes_to_the_checked_address_with_the_urls_host_name(receiver, network):
    assert post(f"http://shop.invalid:{receiver.port}/hooks?a=b") == "HTTP 204"
    [request] = receiver.requests
    assert (request.path, request.headers["host"]) == ("/hooks?a=b", f"shop.invalid:{receiver.port}")
    assert request.headers["webhook-id"] == request.event["id"] == str(EVENT.event_id)
    assert request.event["data"] == {"order_id": "订单-1"}
    assert network.addresses == ["127.0.0.1"]
    assert network.names == []


def test_the_path_and_query_keep_their_percent_encoding(receiver):
    post(f"{receiver.url}/a%2Fb%7E?code=c%2F%3D%3D")
    assert receiver.requests[0].path == "/hooks/a%2Fb%7E?code=c%2F%3D%3D"


def test_proxy_variables_are_ignored(receiver, monkeypatch):
    with closing(Receiver(SECRET)) as proxy:
        for name in ("all_proxy", "http_proxy"):
            monkeypatch.setenv(name, f"http://127.0.0.1:{proxy.port}")
        for name in ("no_proxy", "NO_PROXY"):
            monkeypatch.delenv(name, raising=False)
        assert post(receiver.url) == "HTTP 204"
    assert proxy.requests == []


def test_a_cookie_is_neither_sent_back_nor_logged(caplog):
    caplog.set_level(logging.INFO)
    requests = []
    response = b"HTTP/1.1 204 OK\r\nset-cookie: a=b\r\nset-cookie: secret,text=c\r\n\r\n"
    with raw_endpoint(answering(response, requests)) as url:
        assert post_several(url, 2) == ["HTTP 204", "HTTP 204"]
    assert b"cookie" not in requests[1].lower()
    assert "secret" not in caplog.text


def test_a_redirect_is_not_followed(receiver):
    receiver.answer = lambda _event: 307
    assert post(receiver.url) == "HTTP 307"
    assert len(receiver.requests) == 1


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


def test_a_tls_connection_is_used_again(tmp_path, network):
    certificate, key = a_certificate(tmp_path).values()
    serving = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    serving.load_cert_chain(certificate, key)
    with closing(Receiver(SECRET, tls=serving)) as receiver:
        assert post_several(receiver.url, 3, tls=verifying_context(certificate)) == ["HTTP 204"] * 3
    assert len(network.addresses) == 1


@pytest.mark.parametrize(
    ("scheme", "addresses", "status"),
    [
        ("https", ["192.0.2.1", "169.254.0.1"], "link-local or metadata address"),
        ("http", ["192.0.2.1"], "remote address without HTTPS"),
        ("https", [], "host not found"),
    ],
)
def test_nothing_is_sent_to_a_name_with_a_forbidden_address(network, scheme, addresses, status):
    assert post(f"{scheme}://shop.invalid/", addresses=addresses) == status
    assert network.addresses == []


def test_each_address_is_tried_in_turn(network):
    addresses = ["2001:db8::1", "192.0.2.1"]
    assert post("https://shop.invalid/", addresses=addresses) == "connection failed"
    assert network.addresses == addresses


def test_last_working_address_is_tried_first_by_later_clients(receiver, network):
    network.failure = TimeoutError
    known = {}
    url = f"http://shop.invalid:{receiver.port}/"
    for _ in range(2):
        assert post(url, addresses=["::1", "127.0.0.1"], last_addresses=known) == "HTTP 204"
    assert network.addresses == ["::1", "127.0.0.1", "127.0.0.1"]


def test_compression_is_neither_requested_nor_decoded(network):
    # An attempt to unpack it would fail, and cost the connection.
    body = b"this is not gzip"
    head = b"HTTP/1.1 200 OK\r\ncontent-encoding: gzip\r\ncontent-length: %d\r\n\r\n" % len(body)
    requests = []
    script = answering(head + body, requests)
    with raw_endpoint(script, script) as url:
        assert post_several(url, 2) == ["HTTP 200", "HTTP 200"]
    assert len(network.addresses) == 1
    assert b"accept-encoding" not in requests[0].lower()


def test_a_long_response_is_not_read_to_its_end(network):
    script = answering(b"HTTP/1.1 200 OK\r\ncontent-length: 2000000\r\n\r\n" + bytes(2_000_000))
    with raw_endpoint(script, script) as url:
        assert post_several(url, 2) == ["HTTP 200", "HTTP 200"]
    assert len(network.addresses) == 2


@pytest.mark.parametrize(("length", "status"), [(100_000, "HTTP 204"), (200_000, "no valid response")])
def test_response_header_is_accepted_at_100_kb_and_invalid_at_200_kb(length, status):
    with raw_endpoint(answering(b"HTTP/1.1 204 OK\r\nx: " + b"x" * length + b"\r\n\r\n")) as url:
        assert post(url) == status


@pytest.mark.parametrize(("count", "status"), [(1_000, "HTTP 204"), (1_001, "response has too many headers")])
def test_response_may_have_a_thousand_headers(count, status):
    headers = b"".join(b"x-%d: a\r\n" % number for number in range(count))
    with raw_endpoint(answering(b"HTTP/1.1 204 OK\r\n" + headers + b"\r\n")) as url:
        assert post(url) == status


@pytest.mark.parametrize(
    ("headers", "status"),
    [
        (b"content-length: 2\r\nContent-Length: 2", "response repeats Content-Length"),
        (b"content-length: 2, 2", "response has an invalid Content-Length"),
        (
            b"content-length: 2\r\ntransfer-encoding: chunked",
            "response has both Content-Length and Transfer-Encoding",
        ),
        (
            b"transfer-encoding: chunked\r\ncontent-length: 2",
            "response has both Content-Length and Transfer-Encoding",
        ),
        (b"Duplicate Content-Length", "no valid response"),
    ],
)
def test_status_names_the_cause_of_an_ambiguous_response_length(headers, status):
    with raw_endpoint(answering(b"HTTP/1.1 200 OK\r\n" + headers + b"\r\n\r\nok")) as url:
        assert post(url) == status


def test_total_size_of_response_headers_is_limited():
    headers = b"".join(b"x-%d: %s\r\n" % (number, b"a" * 30_000) for number in range(4))
    with raw_endpoint(answering(b"HTTP/1.1 204 OK\r\n" + headers + b"\r\n")) as url:
        assert post(url) == "no valid response"


@pytest.mark.parametrize(
    ("response", "status"),
    [
        (b"HTTP/1.1 204 OK\r\ncontent-length: 2\r\n\r\nok", "HTTP 204"),
        (b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok, and a debug message", "HTTP 200"),
        (b"HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\nno chunk\r\n", "HTTP 200"),
    ],
    ids=["204 with a body", "longer than declared", "broken chunk"],
)
def test_a_malformed_body_does_not_change_the_status(response, status):
    with raw_endpoint(answering(response), answering(response)) as url:
        assert post_several(url, 2) == [status, status]


@pytest.mark.parametrize(
    ("response", "status", "connections"),
    [
        (b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 103 Hints\r\n\r\nHTTP/1.1 204 OK\r\n\r\n", "HTTP 204", 1),
        (b"HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n2\r\nok\r\n0\r\n\r\n", "HTTP 200", 1),
        (b"HTTP/1.1 204 OK\r\nconnection: close\r\n\r\n", "HTTP 204", 2),
        (b"HTTP/1.0 200 OK\r\n\r\nok", "HTTP 200", 2),
        (b"HTTP/1.1 101 Go\r\nconnection: upgrade\r\nupgrade: websocket\r\n\r\n", "HTTP 101", 2),
        (b"HTTP/1.1 500 No\r\ncontent-length: 0\r\n\r\nHTTP/1.1 204 OK\r\n\r\n", "HTTP 500", 2),
    ],
    ids=["interim", "chunks", "close", "no length", "upgrade", "two responses"],
)
def test_connection_is_used_again_only_after_one_complete_response(network, response, status, connections):
    with raw_endpoint(answering(response), answering(response)) as url:
        assert post_several(url, 2) == [status, status]
    assert len(network.addresses) == connections


def test_response_before_the_end_of_the_request_counts_and_ends_the_connection():
    done = threading.Event()

    def refuse(connection):
        connection.recv(1)
        connection.sendall(b"HTTP/1.1 413 No\r\ncontent-length: 0\r\n\r\n")
        done.wait()

    async def send(url):
        client = a_client(url)
        # More than the sockets hold.
        refused = await client.post({}, bytes(64 << 20))
        connections_kept = dict(client._target.pool._connector._conns)
        done.set()
        await client.close()
        return refused.status, connections_kept

    with raw_endpoint(refuse) as url:
        status, connections_kept = asyncio.run(send(url))
    assert status == "HTTP 413"
    assert connections_kept == {}


def test_request_has_only_its_own_headers(receiver):
    post(receiver.url)
    [request] = receiver.requests
    assert request.headers.keys() == {
        "host",
        "user-agent",
        "content-type",
        "content-length",
        "webhook-id",
        "webhook-timestamp",
        "webhook-signature",
    }
    assert request.headers["content-type"] == "application/json"


def test_connection_closed_without_a_response_is_reported_as_invalid():
    with raw_endpoint(read_request) as url:
        assert post(url) == "no valid response"


def test_unsolicited_response_is_not_used_for_the_next_request():
    is_idle = threading.Event()
    has_sent = threading.Event()

    def answer_twice(connection):
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        read_request(connection)
        connection.sendall(b"HTTP/1.1 204 OK\r\n\r\n")
        is_idle.wait()
        connection.sendall(b"HTTP/1.1 204 OK\r\n\r\n")
        has_sent.set()
        read_request(connection)

    def let_it_answer_again():
        is_idle.set()
        has_sent.wait()

    with raw_endpoint(answer_twice, answering(b"HTTP/1.1 500 No\r\ncontent-length: 0\r\n\r\n")) as url:
        assert post_several(url, 2, between=let_it_answer_again) == ["HTTP 204", "HTTP 500"]


@pytest.mark.system
@pytest.mark.parametrize(
    ("beginning", "status"),
    [
        (b"HTTP/1.1 200 OK\r\nx: ", "timeout"),
        (b"HTTP/1.1 200 OK\r\ncontent-length: 99999999\r\n\r\n", "HTTP 200"),
        (b"secret text\r\n\r\n", "no valid response"),
    ],
)
def test_endless_response_is_cut_off_with_a_fixed_status_text(beginning, status):
    done = threading.Event()

    def drip(connection):
        connection.sendall(beginning)
        while not done.wait(0.05):
            connection.sendall(b"x")

    with raw_endpoint(drip) as url:
        try:
            assert post(url, timeout_seconds=0.5 if status == "timeout" else 30) == status
        finally:
            done.set()


def test_manuals_example_receiver_acknowledges_only_signed_and_stored_events(monkeypatch, tmp_path):
    page = (Path(__file__).parents[4] / "docs/shops/integrate.md").read_text()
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
