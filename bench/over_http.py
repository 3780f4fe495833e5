"""Measures the HTTP API: one caller, the order lifecycle with many, and a round trip beside AMQP's."""

import asyncio
import itertools
import json
import statistics
import threading
import time
from collections import deque
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager
from dataclasses import dataclass
from typing import Any, Final
from urllib.parse import urlsplit

from installed import Holdfast
from lifecycle import Credits, Lifecycles, System, await_releases, credit
from measuring import MeasurementFailed, Stopwatch
from sqlalchemy import text

from clients import SHOP, Answers, Order, make_order

CALLERS: Final = 64
OVER_HTTP: Final = f"Holdfast, {CALLERS} HTTP callers"
_LONE_REQUESTS: Final = 50
_LONE_PAUSE_SECONDS: Final = 0.05
# The longest protection period, so that a caller is done before the first timer fires.
_LONE_ORDER_DAYS: Final = 7
_WARM_UP_ORDERS: Final = 10
_ORDERS_PATH: Final = ("api", "payment", "escrow")
_IS_PUBLISHING: Final = text("SELECT EXISTS (SELECT FROM outbox WHERE published_at IS NULL)")
_PUBLISHING_SECONDS: Final = 90
_CREDITS_SECONDS: Final = 0.2
# An order that was only confirmed is not booked yet. A credit that overtakes it would save it an event.
_ASYNC_CREDIT_TURNS: Final = 5
_FEED_PAUSE_SECONDS: Final = 0.1


@dataclass(frozen=True, slots=True)
class RoundTrips:
    """The median time from sending an order to reading its `order.held`, with nothing else in flight."""

    http_ms: float
    amqp_ms: float


@dataclass(frozen=True, slots=True)
class OneCaller:
    """An order's median time to its answer, and its CPU time in Holdfast and both servers."""

    median_ms: float
    cpu_ms: float


@dataclass(frozen=True, slots=True)
class _Connection:
    """A persistent connection. It is written out, because a client library would cost more than the API."""

    reader: asyncio.StreamReader
    writer: asyncio.StreamWriter
    key: str

    async def request(
        self, line: str, headers: str = "", body: bytes = b"", *, status: int = 200
    ) -> dict[str, Any]:
        head = f"{line} HTTP/1.1\r\nHost: bench\r\nAuthorization: Bearer {self.key}\r\n{headers}"
        self.writer.write(f"{head}Content-Length: {len(body)}\r\n\r\n".encode() + body)
        response = (await self.reader.readuntil(b"\r\n\r\n")).lower()
        content = await self.reader.readexactly(int(response.partition(b"content-length:")[2].split()[0]))
        if not response.startswith(b"http/1.1 %d" % status):
            raise MeasurementFailed(f"{line}: {content.decode()}")
        return json.loads(content)

    async def pay(self, order: Order, *, respond_async: bool = False) -> None:
        headers = f"Idempotency-Key: {order['order_id']}\r\nContent-Type: application/json\r\n"
        if respond_async:
            headers += "Prefer: respond-async\r\n"
        status = 202 if respond_async else 200
        await self.request("POST /v1/order.paid", headers, json.dumps(order).encode(), status=status)


@dataclass(frozen=True, slots=True)
class Api:
    """The API's address, and the shop's key."""

    url: str
    key: str

    @asynccontextmanager
    async def connect(self) -> AsyncIterator[_Connection]:
        place = urlsplit(self.url)
        reader, writer = await asyncio.open_connection(place.hostname, place.port)
        try:
            yield _Connection(reader, writer, self.key)
        finally:
            writer.close()


def open_api(holdfast: Holdfast, shop: str = SHOP) -> Api:
    """Give a shop an API key."""
    key = holdfast.installation.run_command("shop", "api-key", "add", shop, "--scope", "orders").strip()
    return Api(holdfast.installation.api_url or "", key)


def measure_one_caller(api: Api, system: System, *, orders: int) -> OneCaller:
    """Send each order when the last is answered."""
    with _lone_orders(api, system) as send:
        stopwatch = Stopwatch(system.pids)
        seconds = send(orders)
        cpu = stopwatch.cpu_seconds()
    del cpu["clients"]
    return OneCaller(statistics.median(seconds) * 1000, sum(cpu.values()) / orders * 1000)


def count_round_trips(
    api: Api, holdfast: Holdfast, *, orders: int, pause_seconds: float
) -> list[dict[str, int]]:
    """Count each order's round trips to PostgreSQL by process, until its messages are marked as published."""
    counts = []
    with _lone_orders(api, holdfast.system) as send:
        _await_empty_outbox(holdfast)
        for _ in range(orders):
            time.sleep(pause_seconds)
            before = holdfast.installation.database_round_trips(_ORDERS_PATH)
            send(1)
            _await_empty_outbox(holdfast)
            after = holdfast.installation.database_round_trips(_ORDERS_PATH)
            counts.append({process: after[process] - before[process] for process in _ORDERS_PATH})
    return counts


def _await_empty_outbox(holdfast: Holdfast) -> None:
    deadline = time.monotonic() + _PUBLISHING_SECONDS
    with holdfast.owner.connect() as connection:
        while connection.scalar(_IS_PUBLISHING):
            if time.monotonic() > deadline:
                raise MeasurementFailed("the outbox is not being published")
            time.sleep(0.002)


@contextmanager
def _lone_orders(api: Api, system: System) -> Iterator[Callable[[int], list[float]]]:
    """Yield a function that sends orders one by one and returns their seconds; finish them afterwards."""
    system.answers.clear()
    orders: list[Order] = []

    async def call(count: int) -> list[float]:
        seconds = []
        async with api.connect() as connection:
            for _ in range(count):
                orders.append(make_order() | {"protection_days": _LONE_ORDER_DAYS})
                began = time.monotonic()
                await connection.pay(orders[-1])
                seconds.append(time.monotonic() - began)
        return seconds

    asyncio.run(call(_WARM_UP_ORDERS))
    yield lambda count: asyncio.run(call(count))
    if not system.has_real_days:
        credit(system, orders)
        await_releases(system.answers, orders)


def measure_many_callers(api: Api, system: System, *, seconds: float = 0, orders: int = 0) -> Lifecycles:
    """Send orders for `seconds`, or `orders` of them, and wait for every release."""
    system.answers.clear()
    # The feed may be a moment behind the queue; this waits until every earlier transaction has ended.
    system.catch_up()
    with _polling(api) as feed:
        stopwatch = Stopwatch(system.pids)
        sent = asyncio.run(send_orders(api, system, seconds=seconds, orders=orders))
        await_releases(feed, sent)
        system.catch_up()
        measured = stopwatch.seconds(), stopwatch.cpu_seconds(), feed.repeated.total()
    await_releases(system.answers, sent)
    return Lifecycles(OVER_HTTP, 1, Credits.INTERLEAVED, len(sent), *measured)


async def measure_round_trips(api: Api, system: System) -> RoundTrips:
    """Alternate between the transports, so that both meet the same background work."""
    answers = system.answers
    answers.clear()
    orders = [make_order() for _ in range(2 * _LONE_REQUESTS)]
    http, amqp = [], []
    async with api.connect() as connection:
        for number, order in enumerate(orders):
            await asyncio.sleep(_LONE_PAUSE_SECONDS)
            began = time.monotonic()
            if number % 2:
                system.shop.publish("order.paid", [order], batch_size=1)
                answers.wait_for("order.held", number + 1)
                amqp.append(answers.arrived["order.held"][order["order_id"]] - began)
            else:
                await connection.pay(order)
                http.append(time.monotonic() - began)
    credit(system, orders)
    await_releases(answers, orders)
    return RoundTrips(statistics.median(http) * 1000, statistics.median(amqp) * 1000)


async def send_orders(
    api: Api,
    system: System,
    *,
    seconds: float = 0,
    orders: int = 0,
    callers: int = CALLERS,
    make: Callable[[], Order] = make_order,
    respond_async: bool = False,
) -> list[Order]:
    """Let each caller send its next order when the last is answered; the credits follow the answers."""
    until, held, credited = time.monotonic() + seconds, [], 0
    begun = itertools.count()
    # The number of answered orders at each of the last turns; the oldest says which get their credits now.
    answered = deque([0], maxlen=1 + _ASYNC_CREDIT_TURNS if respond_async else 1)

    async def call() -> None:
        async with api.connect() as connection:
            while next(begun) < orders or time.monotonic() < until:
                await connection.pay(order := make(), respond_async=respond_async)
                held.append(order)

    calls = asyncio.gather(*(call() for _ in range(callers)))
    while not calls.done() or credited < len(held):
        await asyncio.wait([calls], timeout=_CREDITS_SECONDS)
        if respond_async and calls.done():
            await asyncio.sleep(_CREDITS_SECONDS)
        answered.append(len(held))
        await asyncio.to_thread(credit, system, held[credited : answered[0]])
        credited = answered[0]
    await calls
    return held


@contextmanager
def _polling(api: Api) -> Iterator[Answers]:
    """Read the feed in a thread; yield the events from its present end on."""
    answers, at_end, stopping = Answers(), threading.Event(), threading.Event()

    async def poll() -> None:
        cursor = ""
        async with api.connect() as connection:
            while not stopping.is_set():
                page = await connection.request(f"GET /v1/events?limit=1000&cursor={cursor}")
                cursor = page["next"]
                for event in page["events"] if at_end.is_set() else ():
                    answers.note(event)
                if not page["has_more"]:
                    at_end.set()
                    await asyncio.sleep(_FEED_PAUSE_SECONDS)

    thread = threading.Thread(target=asyncio.run, args=(poll(),), daemon=True)
    thread.start()
    try:
        while not at_end.wait(_FEED_PAUSE_SECONDS):
            if not thread.is_alive():
                raise MeasurementFailed("the feed cannot be read")
        yield answers
    finally:
        stopping.set()
        thread.join()
