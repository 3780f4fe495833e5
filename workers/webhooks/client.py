"""Sends signed requests to one shop's endpoint."""

import asyncio
import socket
import ssl
import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from typing import Final

import httpx
from msgspec import Raw

from infra.crypto.signatures import sign_v1
from infra.messaging.outbox import StoredEvent
from schemas.envelope import SIGNATURE_HEADER, OwnEvent, encode_event
from workers.webhooks.decisions import REQUEST_SECONDS, DeliveryAttempt, address_problem, read_retry_after

Resolver = Callable[[str], Awaitable[Sequence[str]]]

_CONNECT_SECONDS: Final = 5.0
_ADDRESS_CACHE_SECONDS: Final = 30.0
# A short response is read and discarded, so that its connection can be used again.
_DISCARD_BYTES: Final = 64 << 10
_DISCARD_SECONDS: Final = 0.5


class _NotSent(Exception):
    """No request was sent; the message is the attempt's status."""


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
    second time. The bare transport follows no redirect, keeps no cookie and uses no proxy.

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
        self._transport = httpx.AsyncHTTPTransport(verify=tls)
        self._addresses: Sequence[str] = ()
        self._resolved_at = 0.0
        self._last_addresses = {} if last_addresses is None else last_addresses

    async def post(self, headers: Mapping[str, str], body: bytes) -> DeliveryAttempt:
        """Send one request. The status never contains text from the endpoint."""
        try:
            async with asyncio.timeout(self._timeout_seconds):
                response = await self._send(headers, body)
        except _NotSent as reason:
            return DeliveryAttempt(str(reason))
        except (TimeoutError, httpx.TimeoutException):
            return DeliveryAttempt("timeout")
        except (httpx.InvalidURL, UnicodeError):
            return DeliveryAttempt("invalid URL")
        except (httpx.TransportError, OSError) as error:
            return DeliveryAttempt(_describe(error))
        await _discard(response)
        wait_seconds = read_retry_after(response.headers.get("retry-after", ""), datetime.now(UTC))
        return DeliveryAttempt.answered(response.status_code, wait_seconds)

    async def close(self) -> None:
        await self._transport.aclose()

    async def _send(self, headers: Mapping[str, str], body: bytes) -> httpx.Response:
        url = httpx.URL(self.url)
        host = url.raw_host.decode()
        allowed = await self._allowed_addresses(host, is_plain=url.scheme != "https")
        known = self._last_addresses.get(host)
        first = allowed.index(known) if known in allowed else 0
        *others, last = [*allowed[first:], *allowed[:first]]

        async def send_to(address: str) -> httpx.Response:
            # Noted beforehand, so that the next request continues here if this one runs out of time.
            self._last_addresses[host] = address
            request = httpx.Request(
                "POST",
                url.copy_with(host=address),
                headers={
                    "host": url.netloc.decode(),
                    "content-type": "application/json",
                    "user-agent": "holdfast",
                    **headers,
                },
                content=body,
                extensions={"sni_hostname": host, "timeout": {"connect": _CONNECT_SECONDS}},
            )
            return await self._transport.handle_async_request(request)

        for address in others:
            with suppress(httpx.ConnectError, httpx.ConnectTimeout):
                return await send_to(address)
        return await send_to(last)

    async def _allowed_addresses(self, host: str, *, is_plain: bool) -> Sequence[str]:
        if not self._addresses or time.monotonic() - self._resolved_at > _ADDRESS_CACHE_SECONDS:
            try:
                addresses = await self._resolve(host)
            except OSError:
                raise _NotSent("host not found") from None
            for address in addresses:
                if problem := address_problem(address, loopback_only=is_plain and self._is_production):
                    raise _NotSent(problem)
            self._addresses = addresses
            self._resolved_at = time.monotonic()
        return self._addresses


def _describe(error: BaseException) -> str:
    cause: BaseException | None = error
    while cause is not None:
        if isinstance(cause, ssl.SSLCertVerificationError):
            return "invalid certificate"
        cause = cause.__cause__ or cause.__context__
    return "connection failed" if isinstance(error, httpx.ConnectError) else "no valid response"


async def _discard(response: httpx.Response) -> None:
    with suppress(TimeoutError, httpx.TransportError, OSError):
        try:
            async with asyncio.timeout(_DISCARD_SECONDS):
                async for _ in response.aiter_raw():
                    if response.num_bytes_downloaded > _DISCARD_BYTES:
                        break
        finally:
            await response.aclose()
