"""An aiohttp session for endpoints that are not trusted."""

import asyncio
import re
import ssl
from typing import Final

import aiohttp
from aiohttp.connector import Connection
from aiohttp.tracing import Trace

_CONNECT_SECONDS: Final = 5.0
# Shorter than servers keep an idle connection, so that none is closed just as a request is sent.
_KEEP_ALIVE_SECONDS: Final = 1.0
# Of the status line and all headers together. One header, such as a content security policy, may take it all.
_MAX_HEAD_BYTES: Final = 100 << 10
_MAX_HEADERS: Final = 1_000
_END_OF_HEAD: Final = re.compile(rb"\n\r?\n")


def open_session(tls: ssl.SSLContext, host: str) -> aiohttp.ClientSession:
    """Return a session that posts JSON to `host`. It keeps no cookie, uses no proxy and unpacks nothing."""
    return aiohttp.ClientSession(
        connector=_Connector(ssl=tls, keepalive_timeout=_KEEP_ALIVE_SECONDS),
        headers={"host": host, "content-type": "application/json", "user-agent": "holdfast"},
        skip_auto_headers=("accept", "accept-encoding"),
        cookie_jar=aiohttp.DummyCookieJar(),
        trust_env=False,
        auto_decompress=False,
        max_field_size=_MAX_HEAD_BYTES,
        max_headers=_MAX_HEADERS,
        timeout=aiohttp.ClientTimeout(total=None, sock_connect=_CONNECT_SECONDS),
    )


class _Connector(aiohttp.TCPConnector):
    """Puts a `_Guard` between each connection and aiohttp."""

    async def connect(
        self,
        req: aiohttp.ClientRequest,
        traces: list[Trace],
        timeout: aiohttp.ClientTimeout,  # noqa: ASYNC109 - aiohttp's signature
    ) -> Connection:
        while True:
            connection = await super().connect(req, traces, timeout)
            transport = connection.transport
            handler = connection.protocol
            if transport is None or handler is None:
                # It is lost already, which the request will report.
                return connection
            is_reused = isinstance(transport.get_protocol(), _Guard)
            if is_reused and handler.should_close:
                connection.close()
                continue
            guard = _Guard(transport, handler)
            transport.set_protocol(guard)
            connection.add_callback(guard.end_request)
            return connection


class _Guard(asyncio.Protocol):
    """
    Passes one request's response on to aiohttp, and drops the connection if the endpoint sends more later.

    aiohttp would buffer such responses without a limit, and take one for the answer to the next request.
    """

    def __init__(self, transport: asyncio.Transport, handler: asyncio.Protocol) -> None:
        self._transport = transport
        self._handler = handler
        # The status line and headers so far; None once they have ended.
        self._head: bytes | None = b""
        self._is_idle = False

    def end_request(self) -> None:
        self._is_idle = True

    def data_received(self, data: bytes) -> None:
        if self._is_idle:
            self._transport.abort()
        elif self._head is None:
            self._handler.data_received(data)
        else:
            self._receive_head(self._head, data)

    def _receive_head(self, earlier: bytes, data: bytes) -> None:
        """Pass the head on by itself. aiohttp would lose its status over a wrong body, such as a 204's."""
        received = earlier + data
        end = _END_OF_HEAD.search(received, max(0, len(earlier) - 2), _MAX_HEAD_BYTES)
        if end is not None:
            self._head = None
            self._handler.data_received(received[len(earlier) : end.end()])
            if body := received[end.end() :]:
                self._handler.data_received(body)
        elif len(received) < _MAX_HEAD_BYTES:
            self._head = received
            self._handler.data_received(data)
        else:
            self._transport.abort()

    def pause_writing(self) -> None:
        self._handler.pause_writing()

    def resume_writing(self) -> None:
        self._handler.resume_writing()

    def eof_received(self) -> bool | None:
        return self._handler.eof_received()

    def connection_lost(self, exc: Exception | None) -> None:
        self._handler.connection_lost(exc)
