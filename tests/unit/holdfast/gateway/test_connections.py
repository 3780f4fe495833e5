"""Slow and idle clients cannot use up the API's connections."""

import asyncio
import socket
import threading
from contextlib import ExitStack, suppress
from urllib.parse import urlsplit

import pytest
from starlette.requests import ClientDisconnect, Request
from starlette.responses import Response

from holdfast.gateway.connections import BoundedProtocol
from holdfast.gateway.limits import MAX_SIGNED_BYTES, SignedBodies
from holdfast.gateway.problems import Problem
from holdfast.web_server import Listener, listening
from tests.workflow_support.child_processes import wait_until

GET = b"GET / HTTP/1.1\r\nHost: a\r\n\r\n"


class Strict(BoundedProtocol):
    TRANSFER_SECONDS = 1.0
    MAX_CONNECTIONS = 3


class Server:
    def __init__(self):
        self.handling = threading.Event()
        self.may_answer = threading.Event()
        self.connect = None

    async def __call__(self, scope, receive, send):
        with suppress(ClientDisconnect):
            await Request(scope, receive).body()
        if scope["path"] == "/slow":
            self.handling.set()
            await asyncio.to_thread(self.may_answer.wait, 60)
        await Response(b"x" * (32 << 20) if scope["path"] == "/large" else b"")(scope, receive, send)


@pytest.fixture
def server():
    server = Server()
    with ExitStack() as leaving:
        listener = Listener(name="api", address="127.0.0.1", port=0, tls_certificate=None, tls_key=None)
        served = listening(server, listener, drain_seconds=1, http=Strict, interface="asgi3")
        address = ("127.0.0.1", urlsplit(leaving.enter_context(served)[0]).port)
        server.connect = lambda: leaving.enter_context(socket.create_connection(address, timeout=30))
        yield server
        server.may_answer.set()


def bytes_until_closed(client):
    total = 0
    with suppress(ConnectionResetError):
        while part := client.recv(1 << 20):
            total += len(part)
    return total


def is_served(client):
    client.sendall(GET)
    return client.recv(1_000).startswith(b"HTTP/1.1 200")


@pytest.mark.system
@pytest.mark.parametrize(
    "sent", [b"", GET[:-2], b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 9\r\n\r\nhalf", GET + GET[:5]]
)
def test_client_with_an_unfinished_request_is_disconnected(server, sent):
    client = server.connect()
    client.sendall(sent)
    assert bytes_until_closed(client) < 200


@pytest.mark.system
def test_a_client_that_trickles_its_headers_is_disconnected(server):
    client = server.connect()
    client.sendall(GET[:-2] + b"X: ")

    def is_cut_off():
        with suppress(OSError):
            client.sendall(b"x")
            return False
        return True

    wait_until(is_cut_off, what="the server disconnects", timeout_s=30)


@pytest.mark.system
def test_transfer_timeout_closes_slow_readers_but_not_idle_or_waiting_connections(server):
    reader = server.connect()
    waiting = server.connect()
    idle = server.connect()
    reader.sendall(GET.replace(b"/ ", b"/large "))
    waiting.sendall(GET.replace(b"/ ", b"/slow "))
    assert is_served(idle)
    assert reader.recv(1) == b"H"
    # A request that is never finished measures the limit, on the one connection that is left.
    idle.sendall(b"G")
    bytes_until_closed(idle)
    server.may_answer.set()
    assert waiting.recv(1_000).startswith(b"HTTP/1.1 200")
    assert bytes_until_closed(reader) < 32 << 20
    bytes_until_closed(server.connect())
    assert is_served(waiting)


@pytest.mark.system
def test_longest_idle_connection_is_closed_at_the_connection_limit(server):
    busy = server.connect()
    busy.sendall(GET.replace(b"/ ", b"/slow "))
    assert server.handling.wait(30)
    clients = []
    for _ in range(3):
        clients.append(server.connect())
        assert is_served(clients[-1])
    assert bytes_until_closed(clients[0]) == 0
    server.may_answer.set()
    assert busy.recv(1_000)[:12] == b"HTTP/1.1 200"
    assert is_served(clients[1]) is True


def test_unverified_bodies_share_a_memory_budget_and_release_it():
    bodies = SignedBodies()
    for _ in range(2):
        with bodies.one() as first:
            first(MAX_SIGNED_BYTES - 1)
            with pytest.raises(Problem, match="too many"), bodies.one() as second:  # noqa: PT012
                second(1)
                second(1)
            first(1)
