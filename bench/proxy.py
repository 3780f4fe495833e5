"""
A loopback TCP proxy that delays traffic as a network does, and counts round trips.

It is a process of its own, so no measurement includes its CPU time.
"""

import asyncio
import json
import select
import selectors
import subprocess
import sys
from collections import Counter, deque
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from functools import partial
from typing import NamedTuple

_LOOPBACK = "127.0.0.1"
_CHUNK_BYTES = 1 << 18


class Route(NamedTuple):
    """A server's loopback port, and the time that the proxy adds to each round trip."""

    port: int
    round_trip_ms: float


class Proxy:
    """A running proxy; `ports` has the port on which it listens for each route."""

    def __init__(self, process: subprocess.Popen[str]) -> None:
        self._process = process
        self.ports: dict[str, int] = json.loads(process.stdout.readline())

    def round_trips(self) -> Counter[str]:
        """Count each route's round trips so far. All that a client sends before it gets a reply is one."""
        print(file=self._process.stdin, flush=True)
        return Counter(json.loads(self._process.stdout.readline()))


@contextmanager
def running_proxy(routes: Mapping[str, Route]) -> Iterator[Proxy]:
    """Start a proxy. It ends when its input closes, and so outlasts a Ctrl-C while the workers drain."""
    command = [sys.executable, __file__, json.dumps(routes)]
    with subprocess.Popen(
        command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, start_new_session=True
    ) as process:
        yield Proxy(process)


class _PreciseSelector(selectors.DefaultSelector):
    """epoll rounds a time-out up to whole milliseconds, which could double the delay; select does not."""

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        select.select([self], [], [], timeout)
        return super().select(0)


async def _forward(
    reader: asyncio.StreamReader, writer: asyncio.StreamWriter, seconds: float, delivered: Callable[[], None]
) -> None:
    """Deliver each chunk `seconds` after its arrival, however many are on their way; then close."""
    loop, on_the_way = asyncio.get_running_loop(), deque[bytes]()

    def deliver() -> None:
        if not (chunk := on_the_way.popleft()):
            writer.close()
        elif not writer.is_closing():
            delivered()
            writer.write(chunk)

    with suppress(ConnectionError):
        while chunk := await reader.read(_CHUNK_BYTES):
            on_the_way.append(chunk)
            loop.call_later(seconds, deliver)
    on_the_way.append(b"")
    loop.call_later(seconds, deliver)


async def _connect(
    route: Route,
    count: Callable[[], None],
    from_client: asyncio.StreamReader,
    to_client: asyncio.StreamWriter,
) -> None:
    is_answered = True

    def requested() -> None:
        nonlocal is_answered
        if is_answered:
            count()
        is_answered = False

    def answered() -> None:
        nonlocal is_answered
        is_answered = True

    try:
        from_server, to_server = await asyncio.open_connection(_LOOPBACK, route.port)
    except ConnectionError:
        to_client.close()
        return
    one_way = route.round_trip_ms / 2000
    with suppress(asyncio.CancelledError):
        await asyncio.gather(
            _forward(from_client, to_server, one_way, requested),
            _forward(from_server, to_client, one_way, answered),
        )


async def _serve(routes: Mapping[str, Route]) -> None:
    round_trips, ports = Counter[str](), {}
    for name, route in routes.items():
        connect = partial(_connect, route, partial(round_trips.update, [name]))
        server = await asyncio.start_server(connect, _LOOPBACK, 0, limit=_CHUNK_BYTES)
        ports[name] = server.sockets[0].getsockname()[1]
    print(json.dumps(ports), flush=True)
    while await asyncio.to_thread(sys.stdin.readline):
        print(json.dumps(round_trips), flush=True)


if __name__ == "__main__":
    with asyncio.Runner(loop_factory=lambda: asyncio.SelectorEventLoop(_PreciseSelector())) as runner:
        runner.run(_serve({name: Route(*route) for name, route in json.loads(sys.argv[1]).items()}))
