"""Sends signed requests to one shop's endpoint."""

import asyncio
import socket
import ssl
import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Final

import aiohttp
import httpx
import yarl
from aiohttp.http import HttpProcessingError
from msgspec import Raw

from infra.crypto.signatures import sign_v1
from infra.messaging.outbox import StoredEvent
from schemas.envelope import SIGNATURE_HEADER, OwnEvent, encode_event
from workers.webhooks.connections import Exchange, Pool, prepare_post
from workers.webhooks.decisions import REQUEST_SECONDS, DeliveryAttempt, address_problem, read_retry_after

Resolver = Callable[[str], Awaitable[Sequence[str]]]

_ADDRESS_CACHE_SECONDS: Final = 30.0
# The statuses of responses that aiohttp refuses, by how its message begins. The rest quotes the endpoint.
_INVALID_RESPONSES: Final = {
    "Duplicate Content-Length": "response repeats Content-Length",
    "Invalid character in Content-Length": "response has an invalid Content-Length",
    "Transfer-Encoding can't be present with": "response has both Content-Length and Transfer-Encoding",
    "Content-Length can't be present with": "response has both Content-Length and Transfer-Encoding",
    "Too many headers": "response has too many headers",
}


class _NotSent(Exception):
    """No request was sent; the message is the attempt's status."""


@dataclass(frozen=True, slots=True)
class _Target:
    """A parsed URL, and the connections to its addresses."""

    # httpx keeps a URL's percent-encoding, which may be part of a token. yarl would normalize it.
    url: httpx.URL
    host: str
    pool: Pool


async def resolve_host(host: str) -> list[str]:
    """Return a host's IP addresses, in the system's order of preference."""
    found = await asyncio.get_running_loop().getaddrinfo(host, None, type=socket.SOCK_STREAM)
    return list(dict.fromkeys(str(address[0]) for *_, address in found))


def compose(event: StoredEvent, secrets: Sequence[bytes], now: datetime) -> tuple[dict[str, str], bytes]:
    """Return an event's Standard Webhooks headers, with a `v1` signature for each secret, and its body."""
    body = encode_event(
        OwnEvent(id=event.event_id, type=event.type, time=event.occurred_at, data=Raw(event.data.encode()))
    )
    signed = [sign_v1(secret, str(event.event_id), int(now.timestamp()), body) for secret in secrets]
    return signed[0] | {SIGNATURE_HEADER: " ".join(headers[SIGNATURE_HEADER] for headers in signed)}, body


class EndpointClient:
    """
    The connections to one URL.

    It connects to the addresses that it has checked, never to the name, which could resolve differently a
    second time. It follows no redirect.

    `last_addresses` has each host's address to try first. Share it between clients, so that an address that
    does not answer delays only one request.
    """

    def __init__(
        self,
        url: str,
        tls: ssl.SSLContext,
        *,
        is_production: bool,
        resolve: Resolver = resolve_host,
        timeout_seconds: float = REQUEST_SECONDS,
        last_addresses: dict[str, str] | None = None,
    ) -> None:
        self.url = url
        self._is_production = is_production
        self._resolve = resolve
        self._timeout_seconds = timeout_seconds
        self._tls = tls
        self._target: _Target | None = None
        # For each allowed address, a request to the URL with that address as its host.
        self._requests: dict[str, aiohttp.ClientRequest] = {}
        self._resolved_at = 0.0
        self._last_addresses = {} if last_addresses is None else last_addresses

    async def post(self, headers: Mapping[str, str], body: bytes) -> DeliveryAttempt:
        """Send one request. The status never contains text from the endpoint."""
        try:
            async with asyncio.timeout(self._timeout_seconds):
                exchange = await self._connect()
                response = await exchange.post(headers, body)
        except _NotSent as reason:
            return DeliveryAttempt(str(reason))
        except TimeoutError:
            return DeliveryAttempt("timeout")
        except httpx.InvalidURL, aiohttp.InvalidURL, UnicodeError:
            return DeliveryAttempt("invalid URL")
        except (aiohttp.ClientError, HttpProcessingError, OSError) as error:
            return DeliveryAttempt(_describe(error))
        await exchange.finish()
        retry_after = response.headers.get("retry-after")
        wait_seconds = read_retry_after(retry_after, datetime.now(UTC)) if retry_after else 0
        return DeliveryAttempt.answered(response.code, wait_seconds)

    async def close(self) -> None:
        if self._target is not None:
            await self._target.pool.close()

    async def _connect(self) -> Exchange:
        if self._target is None:
            url = httpx.URL(self.url)
            self._target = _Target(url, url.raw_host.decode(), Pool(self._tls))
        target = self._target
        requests = await self._allowed_requests(target)
        allowed = list(requests)
        known = self._last_addresses.get(target.host)
        first = allowed.index(known) if known in allowed else 0
        *others, last = [*allowed[first:], *allowed[:first]]

        async def connect_to(address: str) -> Exchange:
            # Noted beforehand, so that the next request continues here if this one runs out of time.
            self._last_addresses[target.host] = address
            return await target.pool.connect(requests[address])

        for address in others:
            with suppress(aiohttp.ClientConnectorError, TimeoutError):
                return await connect_to(address)
        return await connect_to(last)

    async def _allowed_requests(self, target: _Target) -> Mapping[str, aiohttp.ClientRequest]:
        if not self._requests or time.monotonic() - self._resolved_at > _ADDRESS_CACHE_SECONDS:
            try:
                addresses = await self._resolve(target.host)
            except OSError:
                raise _NotSent("host not found") from None
            loopback_only = self._is_production and target.url.scheme != "https"
            for address in addresses:
                if problem := address_problem(address, loopback_only=loopback_only):
                    raise _NotSent(problem)
            self._requests = {
                address: prepare_post(
                    yarl.URL(str(target.url.copy_with(host=address)), encoded=True),
                    host_header=target.url.netloc.decode(),
                    server_hostname=target.host,
                )
                for address in addresses
            }
            self._resolved_at = time.monotonic()
        return self._requests


def _describe(error: Exception) -> str:
    if isinstance(error, aiohttp.ClientConnectorCertificateError):
        return "invalid certificate"
    if isinstance(error, aiohttp.ClientConnectorError):
        return "connection failed"
    if isinstance(error, HttpProcessingError):
        for beginning, status in _INVALID_RESPONSES.items():
            if error.message.startswith(beginning):
                return status
    return "no valid response"
