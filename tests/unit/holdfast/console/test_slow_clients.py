"""The console limits the time for sending a request, but not for reading a download."""

import socket
from contextlib import ExitStack, suppress
from http.client import HTTPResponse
from urllib.parse import urlsplit

import pytest
from starlette.responses import Response
from starlette.routing import Route

from holdfast.console import app
from holdfast.console.config import load_console_settings, read_exposure
from holdfast.console.server import serving
from holdfast.console.web import Console
from holdfast.web_server import ReceiveTimeoutProtocol

pytestmark = pytest.mark.system

LARGE_BYTES = 32 << 20


def is_closed(client):
    with suppress(ConnectionResetError):
        return client.recv(1) == b""
    return True


def test_incomplete_request_is_disconnected_but_a_paused_download_is_not(monkeypatch, caplog):
    monkeypatch.setattr(ReceiveTimeoutProtocol, "TRANSFER_SECONDS", 1.0)
    monkeypatch.setattr(app, "ROUTES", [*app.ROUTES, Route("/large", Response(b"x" * LARGE_BYTES))])
    monkeypatch.setenv("HOLDFAST_DATABASE_URL", "postgresql://localhost/unused")
    monkeypatch.setenv("HOLDFAST_CONSOLE_PORT", "0")
    settings = load_console_settings()
    with serving(Console(settings, read_exposure(settings))) as (url, _), ExitStack() as leaving:
        address = urlsplit(url)
        head = f"HTTP/1.1\r\nHost: {address.netloc}\r\n"

        def send(request):
            client = leaving.enter_context(socket.create_connection((address.hostname, address.port), 30))
            client.sendall(request.encode())
            return client

        download = leaving.enter_context(HTTPResponse(send(f"GET /large {head}\r\n")))
        download.begin()
        halves = [send(""), send(f"GET / {head}"), send(f"POST /login {head}Content-Length: 9\r\n\r\nhalf")]
        assert all(map(is_closed, halves))
        assert len(download.read()) == LARGE_BYTES
    assert [record for record in caplog.records if record.exc_info] == []
