"""An aiohttp session for endpoints that are not trusted."""

import asyncio
import ssl
from functools import partial
from typing import Final

import aiohttp
from aiohttp.connector import Connection
from aiohttp.tracing import Trace

_CONNECT_SECONDS: Final = 5.0
# Shorter than servers keep an idle connection, so that none is closed just as a request is sent.
_KEEP_ALIVE_SECONDS: Final = 1.0
# Of one header. A content security policy can exceed aiohttp's default of 8 KiB.
_MAX_HEADER_BYTES: Final = 32 << 10


def open_session(tls: ssl.SSLContext, host: str) -> aiohttp.ClientSession:
    """Return a session that posts JSON to `host`. It keeps no cookie, uses no proxy and unpacks nothing."""
    return aiohttp.ClientSession(
        connector=_Connector(ssl=tls, keepalive_timeout=_KEEP_ALIVE_SECONDS),
        headers={"host": host, "content-type": "application/json", "user-agent": "holdfast"},
        skip_auto_headers=("accept", "accept-encoding"),
        cookie_jar=aiohttp.DummyCookieJar(),
        trust_env=False,
        auto_decompress=False,
        max_field_size=_MAX_HEADER_BYTES,
        timeout=aiohttp.ClientTimeout(total=None, sock_connect=_CONNECT_SECONDS),
    )


class _Connector(aiohttp.TCPConnector):
    """
    Drops a connection on which the endpoint sends more than it was asked for.

    aiohttp would buffer such responses without a limit, and take one for the answer to the next request.
    """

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
            is_reused = isinstance(transport.get_protocol(), _Idle)
            if is_reused and handler.should_close:
                connection.close()
                continue
            transport.set_protocol(handler)
            connection.add_callback(partial(_watch_idle, transport, handler))
            return connection


def _watch_idle(transport: asyncio.Transport, handler: asyncio.Protocol) -> None:
    if not transport.is_closing():
        transport.set_protocol(_Idle(transport, handler))


class _Idle(asyncio.Protocol):
    """Stands in for aiohttp's protocol between requests."""

    def __init__(self, transport: asyncio.Transport, handler: asyncio.Protocol) -> None:
        self._transport = transport
        self._handler = handler

    def data_received(self, _data: bytes) -> None:
        self._transport.abort()

    def resume_writing(self) -> None:
        self._handler.resume_writing()

    def connection_lost(self, exc: Exception | None) -> None:
        self._handler.connection_lost(exc)
