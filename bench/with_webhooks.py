"""Measures a shop without AMQP: its orders come by HTTP, and every answer leaves as a webhook."""

import asyncio
import json
import statistics
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from functools import partial
from typing import Final

from installed import Holdfast, add_shop
from lifecycle import System, await_releases, credit
from measuring import Figures, Stopwatch
from over_http import Api, open_api, send_orders

from clients import REFERENCE_PREFIX, Answers, Order, make_order
from infra.files import read_json_object

_CALLERS: Final = 32
MANY_CALLERS: Final = f"{_CALLERS} HTTP callers"
RATE: Final = "orders/s"

_SHOP: Final = "hooked"
_PREFIX: Final = "HOOKED"
_PROCESSES: Final = ("webhooks", "api", "payment", "bank-events", "escrow", "relay")
_WARM_UP_ORDERS: Final = 200
# Long enough for the sender to fall idle and close its connections.
_LONE_PAUSE_SECONDS: Final = 0.75


@dataclass(frozen=True, slots=True)
class HookedShop:
    """A shop's API key, and the events that its endpoint has received."""

    system: System
    api: Api
    webhooks: Answers
    pids: dict[str, int]


@contextmanager
def hooked_shop(holdfast: Holdfast) -> Iterator[HookedShop]:
    """Add a shop with an endpoint on loopback, and warm its path up."""
    installation = holdfast.installation
    webhooks = Answers()
    with _endpoint(webhooks) as url:
        add_shop(installation, _SHOP, _PREFIX)
        installation.run_command("shop", "webhook", "set", _SHOP, "--url", url)
        processes = read_json_object(installation.folders.state)["processes"]
        pids = {name: processes[f"{name}.1"]["pid"] for name in _PROCESSES}
        shop = HookedShop(holdfast.system, open_api(holdfast, _SHOP), webhooks, pids)
        measure_hooked_orders(shop, orders=_WARM_UP_ORDERS)
        yield shop


def measure_hooked_orders(shop: HookedShop, *, orders: int) -> Figures:
    """
    Send orders and their credits, and wait for the webhook of every release.

    The protection period is not subtracted: a sender that is behind has work throughout.
    """
    shop.webhooks.clear()
    stopwatch = Stopwatch({**shop.pids, **shop.system.pids})
    sending = send_orders(
        shop.api, shop.system, orders=orders, callers=_CALLERS, make=_make_order, respond_async=True
    )
    await_releases(shop.webhooks, asyncio.run(sending))
    shop.system.catch_up()
    seconds = stopwatch.seconds()
    cpu_ms = {name: used * 1000 for name, used in stopwatch.cpu_seconds().items()}
    cpu_ms["other workers"] = cpu_ms.pop("workers") - sum(cpu_ms[name] for name in _PROCESSES)
    webhooks = sum(map(len, shop.webhooks.arrived.values()))
    return {
        RATE: orders / seconds,
        "CPU of `webhooks` a webhook, ms": cpu_ms["webhooks"] / webhooks,
        "webhooks an order": webhooks / orders,
        "CPU an order, ms": sum(cpu_ms.values()) / orders,
        **{f"of which {name}, ms": used_ms / orders for name, used_ms in cpu_ms.items()},
    }


def measure_lone_webhooks(shop: HookedShop, *, orders: int) -> Figures:
    """Time each order from its request to its `order.held` webhook, with nothing else in flight."""
    shop.webhooks.clear()
    sent = [_make_order() for _ in range(orders)]

    async def call() -> list[float]:
        seconds = []
        async with shop.api.connect() as connection:
            for count, order in enumerate(sent, start=1):
                await asyncio.sleep(_LONE_PAUSE_SECONDS)
                began = time.monotonic()
                await connection.pay(order, respond_async=True)
                shop.webhooks.wait_for("order.held", count)
                seconds.append(shop.webhooks.arrived["order.held"][order["order_id"]] - began)
        return seconds

    median_ms = statistics.median(asyncio.run(call())) * 1000
    credit(shop.system, sent)
    await_releases(shop.webhooks, sent)
    return {"to its webhook, median, ms": median_ms}


def _make_order() -> Order:
    order = make_order()
    return order | {"bank_reference": _PREFIX + order["bank_reference"].removeprefix(REFERENCE_PREFIX)}


async def _receive(webhooks: Answers, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """Accept a connection's requests. It is written out, so that the endpoint costs next to nothing."""
    with suppress(asyncio.IncompleteReadError, ConnectionError, asyncio.CancelledError):
        while True:
            head = (await reader.readuntil(b"\r\n\r\n")).lower()
            body = await reader.readexactly(int(head.partition(b"content-length:")[2].split()[0]))
            writer.write(b"HTTP/1.1 204 No Content\r\n\r\n")
            webhooks.note(json.loads(body))
    writer.close()


@contextmanager
def _endpoint(webhooks: Answers) -> Iterator[str]:
    """Serve in a thread; yield the URL."""
    with asyncio.Runner(loop_factory=asyncio.new_event_loop) as runner:
        loop = runner.get_loop()
        server = runner.run(asyncio.start_server(partial(_receive, webhooks), "127.0.0.1", 0))
        thread = threading.Thread(target=loop.run_forever, daemon=True)
        thread.start()
        try:
            yield f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}/"
        finally:
            loop.call_soon_threadsafe(loop.stop)
            thread.join()
            server.close()
