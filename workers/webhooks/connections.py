"""
HTTP connections to endpoints that are not trusted, from aiohttp's pool, writer and parser.

A `ClientSession` would nearly double the CPU of a request, for things that must not happen here: cookies,
proxies, redirects and decompression.
"""

import asyncio
import re
import ssl
from collections.abc import Mapping
from contextlib import suppress
from http import HTTPStatus
from typing import Final

import aiohttp
import yarl
from aiohttp.connector import Connection
from aiohttp.http import HttpProcessingError, RawResponseMessage, StreamWriter

_CONNECT_TIMEOUT: Final = aiohttp.ClientTimeout(sock_connect=5.0)
# Shorter than servers keep an idle connection, so that none is closed just as a request is sent.
_KEEP_ALIVE_SECONDS: Final = 1.0
# Of the status line and all headers together. One header, such as a content security policy, may take it all.
_MAX_HEAD_BYTES: Final = 100 << 10
_MAX_HEADERS: Final = 1_000
_END_OF_HEAD: Final = re.compile(rb"\n\r?\n")
# A short response is read and discarded, so that its connection can be used again.
_DISCARD_BYTES: Final = 64 << 10
_DISCARD_SECONDS: Final = 0.5


def prepare_post(url: yarl.URL, *, host_header: str, server_hostname: str) -> aiohttp.ClientRequest:
    """Return what all requests to one address share. The certificate must be valid for `server_hostname`."""
    return aiohttp.ClientRequest(
        "POST",
        url,
        headers={"host": host_header, "content-type": "application/json", "user-agent": "holdfast"},
        skip_auto_headers=("accept", "accept-encoding"),
        server_hostname=server_hostname,
    )


class Pool:
    """Keeps connections open between requests. Create it in the event loop."""

    def __init__(self, tls: ssl.SSLContext) -> None:
        self._connector = aiohttp.TCPConnector(ssl=tls, keepalive_timeout=_KEEP_ALIVE_SECONDS)

    async def connect(self, request: aiohttp.ClientRequest) -> Exchange:
        """Take or open a connection for one request; raises `ClientConnectorError` or `TimeoutError`."""
        while True:
            connection = await self._connector.connect(request, [], _CONNECT_TIMEOUT)
            exchange = Exchange(request, connection)
            if not exchange.is_stale:
                return exchange
            connection.close()

    async def close(self) -> None:
        await self._connector.close()


class Exchange:
    """One request and its response. Call `finish` unless `post` raises."""

    def __init__(self, request: aiohttp.ClientRequest, connection: Connection) -> None:
        transport = connection.transport
        handler = connection.protocol
        if transport is None or handler is None:
            connection.close()
            raise aiohttp.ServerDisconnectedError
        self._request = request
        self._connection = connection
        self._transport = transport
        self._handler = handler
        self._body: aiohttp.StreamReader = aiohttp.EMPTY_PAYLOAD

    @property
    def is_stale(self) -> bool:
        """Whether the connection has been used, and has received more than its last response."""
        return isinstance(self._transport.get_protocol(), _Guard) and self._handler.should_close

    async def post(self, headers: Mapping[str, str], body: bytes) -> RawResponseMessage:
        """
        Send the request; return the response's status and headers.

        Raises:
            HttpProcessingError: the response is not valid HTTP.
            aiohttp.ClientError: the connection was lost.
        """
        guard = _Guard(self._transport, self._handler)
        self._transport.set_protocol(guard)
        self._connection.add_callback(guard.end_request)
        self._handler.set_response_params(
            read_until_eof=True,
            auto_decompress=False,
            max_field_size=_MAX_HEAD_BYTES,
            max_headers=_MAX_HEADERS,
        )
        try:
            await self._write(headers, body)
            return await self._read_head()
        except BaseException:
            self._connection.close()
            raise

    async def finish(self) -> None:
        """Discard a short body. The pool keeps the connection only if request and response are complete."""
        try:
            if not self._body.at_eof():
                await self._discard_body()
        finally:
            if self._transport.is_closing():
                self._connection.close()
            elif self._transport.get_write_buffer_size():
                # Closing would wait for the endpoint to read the rest.
                self._transport.abort()
                self._connection.close()
            else:
                self._connection.release()

    async def _write(self, headers: Mapping[str, str], body: bytes) -> None:
        all_headers = self._request.headers.copy()
        all_headers.extend(headers)
        all_headers[aiohttp.hdrs.CONTENT_LENGTH] = str(len(body))
        writer = StreamWriter(self._handler, self._request.loop)
        await writer.write_headers(f"POST {self._request.url.raw_path_qs} HTTP/1.1", all_headers)
        # An endpoint may answer without reading all of it.
        await writer.write(body, drain=False)

    async def _read_head(self) -> RawResponseMessage:
        while True:
            head, self._body = await self._handler.read()
            is_interim = HTTPStatus.CONTINUE <= head.code < HTTPStatus.OK
            if not is_interim or head.code == HTTPStatus.SWITCHING_PROTOCOLS:
                return head

    async def _discard_body(self) -> None:
        with suppress(aiohttp.ClientError, HttpProcessingError, OSError):
            async with asyncio.timeout(_DISCARD_SECONDS):
                async for _ in self._body.iter_any():
                    if self._body.total_bytes > _DISCARD_BYTES:
                        break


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
