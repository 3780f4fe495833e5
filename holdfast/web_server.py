"""The listening socket, TLS and proxy rules that the console, the HTTP API and the seller page share."""

import asyncio
import re
import socket
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, suppress
from dataclasses import dataclass
from functools import partial
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network, ip_address, ip_network
from pathlib import Path
from typing import Any, ClassVar, Final

import h11
import uvicorn
from starlette.types import ASGIApp
from uvicorn.protocols.http.h11_impl import H11Protocol

from infra.production import is_loopback
from infra.runner import Runner
from infra.server_certificate import context_factory
from infra.settings import SettingsError, variable_of

Network = IPv4Network | IPv6Network

# Longer than load balancers keep idle connections, which is up to 600 s. A balancer that reuses a connection
# just as the server closes it answers 502.
_KEEP_ALIVE_SECONDS: Final = 650
_WITH_PORT: Final = re.compile(r"\[(.*)\](?::[0-9]+)?|([^:]*):[0-9]+")


@dataclass(frozen=True, slots=True)
class Listener:
    """Where a web server listens; `name` is the prefix of its settings, such as `console`."""

    name: str
    address: str
    port: int
    tls_certificate: Path | None
    tls_key: Path | None


class ReceiveTimeoutProtocol(H11Protocol):
    """HTTP/1.1 that disconnects a client who is slow to send a request. uvicorn has no such limit."""

    TRANSFER_SECONDS: ClassVar[float] = 15.0

    _receiving: asyncio.TimerHandle | None = None

    def connection_made(self, transport: asyncio.Transport) -> None:  # type: ignore[override]
        super().connection_made(transport)
        self._receiving = self.loop.call_later(self.TRANSFER_SECONDS, transport.abort)

    def handle_events(self) -> None:
        super().handle_events()
        state = self.conn.their_state
        is_partial = state is h11.SEND_BODY or (state is h11.IDLE and bool(self.conn.trailing_data[0]))
        if is_partial and self._receiving is None:
            self._receiving = self.loop.call_later(self.TRANSFER_SECONDS, self.transport.abort)
        elif not is_partial and self._receiving is not None:
            self._receiving.cancel()
            self._receiving = None

    def connection_lost(self, exc: Exception | None) -> None:
        for timer in (self._receiving, self.timeout_keep_alive_task):
            if timer is not None:
                timer.cancel()
        super().connection_lost(exc)


class _Server(uvicorn.Server):
    """Wakes once a second, to renew the `Date` header, instead of ten times to look for a stop."""

    _wake: Callable[[], object] | None = None

    async def main_loop(self) -> None:
        woken = asyncio.Event()
        self._wake = partial(asyncio.get_running_loop().call_soon_threadsafe, woken.set)
        while not await self.on_tick(0):
            with suppress(TimeoutError):
                await asyncio.wait_for(woken.wait(), 1)

    def stop(self) -> None:
        """Begin the shutdown, from any thread."""
        self.should_exit = True
        if self._wake is not None:
            # The loop may have ended already.
            with suppress(RuntimeError):
                self._wake()


def serve_until_stopped(
    runner: Runner,
    listener: Listener,
    server: AbstractContextManager[tuple[str, threading.Thread]],
    log_listening: Callable[[str], object],
) -> None:
    """
    Enter `server`, which comes from `listening`, and block until the process stops.

    Raises:
        SettingsError: the port is taken, or the certificate or its key cannot be loaded.
    """
    runner.drain_on_signal()
    try:
        url, thread = runner.resources.enter_context(server)
    except OSError as error:
        raise SettingsError(
            f"cannot serve at {listener.address}:{listener.port}: {error}."
            f" Check {variable_of(listener.name)}_PORT and the TLS files."
        ) from error
    log_listening(url)
    runner.announce_ready()
    runner.wait(fatal=lambda: None if thread.is_alive() else "the web server has stopped")


def read_proxies(listener: Listener, listed: str | None) -> tuple[Network, ...]:
    """
    Return the networks of the TLS proxy, after checking that credentials cannot cross a network unencrypted.

    Raises:
        SettingsError: credentials could travel unencrypted, or the settings contradict each other.
    """
    prefix = variable_of(listener.name)
    try:
        proxies = tuple(ip_network(network.strip()) for network in (listed.split(",") if listed else ()))
    except ValueError as error:
        raise SettingsError(f"{prefix}_PROXIES: {error} (example: 10.0.0.7,10.1.0.0/24)") from None
    if any(network.prefixlen == 0 for network in proxies):
        raise SettingsError(f"{prefix}_PROXIES: must name the proxy's addresses, not every address")
    has_tls = listener.tls_certificate is not None
    if has_tls != (listener.tls_key is not None):
        raise SettingsError(f"{prefix}_TLS_CERTIFICATE and {prefix}_TLS_KEY: set both or neither")
    if not (is_loopback(listener.address) or has_tls or proxies):
        raise SettingsError(
            f"{prefix}_ADDRESS: is not loopback, so set {prefix}_TLS_CERTIFICATE and {prefix}_TLS_KEY, or"
            f" name a TLS proxy in {prefix}_PROXIES"
        )
    return proxies


def read_address(text: str) -> IPv4Address | IPv6Address | None:
    """Parse an address without its port, which some proxies add and which changes with each connection."""
    found = _WITH_PORT.fullmatch(text)
    try:
        address = ip_address((found[1] or found[2] or "") if found else text)
    except ValueError:
        return None
    return (address.ipv4_mapped or address) if isinstance(address, IPv6Address) else address


def is_proxy(text: str, proxies: Sequence[Network]) -> bool:
    """Return whether an address is in one of the proxy's networks."""
    address = read_address(text)
    return address is not None and any(address in network for network in proxies)


@contextmanager
def listening(
    app: ASGIApp,
    listener: Listener,
    *,
    drain_seconds: float,
    share_port: bool = False,
    http: type[ReceiveTimeoutProtocol] = ReceiveTimeoutProtocol,
    **options: Any,  # noqa: ANN401 - those of `uvicorn.Config`
) -> Iterator[tuple[str, threading.Thread]]:
    """
    Serve in a thread until the block ends; yield the server's URL, and the thread.

    With `share_port`, other copies of the process may listen on the same port, and the kernel divides the
    connections among them.

    Raises:
        OSError: the port is taken, or the certificate or its key cannot be loaded.
    """
    config = uvicorn.Config(
        app,
        ssl_context_factory=context_factory(listener.name, listener.tls_certificate, listener.tls_key),
        # Only configured proxies are trusted, and the application checks them.
        proxy_headers=False,
        server_header=False,
        # A request's URL holds ids, and what an operator searched for.
        access_log=False,
        log_config=None,
        lifespan="off",
        http=http,
        ws="none",
        timeout_keep_alive=_KEEP_ALIVE_SECONDS,
        timeout_graceful_shutdown=int(drain_seconds),
        **options,
    )
    config.load()
    address = listener.address.strip("[]")
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    reuse_port = share_port and listener.port != 0
    with socket.create_server((address, listener.port), family=family, reuse_port=reuse_port) as bound:
        # Accepted connections inherit this. Without it a response's body waits 40 ms for its headers' ACK.
        bound.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        host = f"[{address}]" if ":" in address else address
        url = f"{'https' if config.is_ssl else 'http'}://{host}:{bound.getsockname()[1]}"
        server = _Server(config)
        thread = threading.Thread(target=server.run, args=([bound],), name=listener.name, daemon=True)
        thread.start()
        try:
            yield url, thread
        finally:
            server.stop()
            thread.join()
