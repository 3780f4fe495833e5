"""Worker pools scale up and down under load: nothing is lost or done twice, and all exit cleanly."""

import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest

from tests.workflow_support.outsider import Shop, order_data
from tests.workflow_support.system import Process, System

SELLERS = [f"s-{n}" for n in range(5)]
BATCH = 10


class Pool:
    """The processes of one type; all are the same, and none knows of the others."""

    def __init__(self, system: System, name: str, folder: Path) -> None:
        self._system = system
        self._name = name
        self._folder = folder
        self._added: list[Process] = []
        self.exit_codes: list[int] = []

    def grow(self, to: int) -> None:
        """Start processes beside the system's own until the pool has this size."""
        self._added += [self._process(number) for number in range(2, to + 1)]
        for process in self._added:
            process.start()

    def wait_until_ready(self) -> None:
        for process in self._added:
            process.wait_until_ready()

    def shrink_to_the_newest(self) -> None:
        """Stop all but the newest process, oldest first, so the survivor has seen only part of the work."""
        *old, newest = [self._system.processes[self._name], *self._added]
        for process in old:
            self.exit_codes.append(process.stop())
        self._added = [newest]

    def back_to_the_first(self) -> None:
        """Start the system's own process again, then stop the other."""
        first = self._system.processes[self._name]
        first.start()
        first.wait_until_ready()
        for process in self._added:
            self.exit_codes.append(process.stop())
        self._added.clear()

    def close(self) -> None:
        for process in self._added:
            if process.is_running:
                process.stop()

    def _process(self, number: int) -> Process:
        command = [sys.executable, "-m", f"workers.{self._name}.worker"]
        return Process(f"{self._name}-{number}", command, self._system.environment, self._folder)


class Load:
    """Repeats an action in a thread until it is stopped."""

    def __init__(self, act: Callable[[], None], *, pause_seconds: float) -> None:
        self._act = act
        self._pause_seconds = pause_seconds
        self._enough = threading.Event()
        self._thread = threading.Thread(target=self._repeat)
        self._failure: BaseException | None = None
        self._thread.start()

    def stop(self) -> None:
        self._enough.set()
        self._thread.join()
        assert self._failure is None, self._failure

    def _repeat(self) -> None:
        try:
            while not self._enough.is_set():
                self._act()
                self._enough.wait(self._pause_seconds)
        except BaseException as error:  # noqa: BLE001 - reported by `stop`, in the test's thread
            self._failure = error


def pay(system: System, shop: Shop, orders: list[dict[str, Any]]) -> None:
    """Publish orders under one signature, and let the buyers' money arrive."""
    events = [shop.event("order.paid", order) for order in orders]
    shop.publish(shop.message(*events, batch=True))
    system.buyers_pay(*orders)


@pytest.fixture
def pool_of(system: System, tmp_path: Path) -> Iterator[Callable[[str], Pool]]:
    with ExitStack() as leaving:

        def make(name: str) -> Pool:
            pool = Pool(system, name, tmp_path)
            leaving.callback(pool.close)
            return pool

        yield make


def test_scaling_pools_under_load_loses_and_duplicates_no_order(
    system: System, pool_of: Callable[[str], Pool]
) -> None:
    shop = system.a_shop("--funding", "announced")
    orders: list[dict[str, Any]] = []

    def pay_some() -> None:
        some = [order_data(splits={SELLERS[n % 5]: 1_000}) for n in range(BATCH)]
        pay(system, shop, some)
        orders.extend(some)

    load = Load(pay_some, pause_seconds=0.3)
    pools = [pool_of(name) for name in ("payment", "escrow")]
    for pool in pools:
        pool.grow(4)
    for pool in pools:
        pool.wait_until_ready()
    # One after the other, so that the rest is at work while one pool changes.
    for pool in pools:
        pool.shrink_to_the_newest()
        pool.back_to_the_first()
    load.stop()
    assert [pool.exit_codes for pool in pools] == [[0, 0, 0, 0]] * len(pools)

    # Nothing lost, nothing twice: every order is held under one id and released under one id, to the cent.
    held = shop.wait_for_events(lambda event: event.type == "order.held", len(orders), timeout_s=120)
    released = shop.wait_for_events(lambda event: event.type == "hold.released", len(orders), timeout_s=120)
    assert len(held) == len(released) == len(orders)
    assert {event.data["order_id"] for event in released} == {order["order_id"] for order in orders}
    for seller in SELLERS:
        earned = sum(order["amount"] for order in orders if order["splits"][0]["seller_id"] == seller)
        assert system.balances(shop, seller) == {
            "held": 0,
            "available": earned,
            "in_payout": 0,
            "paid_out": 0,
        }
    assert system.broken_promises() == []


@pytest.mark.release
def test_the_payout_pool_grows_and_shrinks_while_withdrawals_come_in(
    system: System, pool_of: Callable[[str], Pool]
) -> None:
    shop = system.a_shop("--funding", "announced")
    pay(system, shop, [order_data(splits={seller: 1_000_000}) for seller in SELLERS])
    for seller in SELLERS:
        shop.enrols(seller)
    shop.wait_for_events(lambda event: event.type == "seller.accepted", len(SELLERS))
    shop.wait_for_events(lambda event: event.type == "hold.released", len(SELLERS))
    withdrawals: list[str] = []
    load = Load(
        lambda: withdrawals.extend(shop.withdraws(seller, 100) for seller in SELLERS), pause_seconds=0.5
    )
    pool = pool_of("payout")
    pool.grow(4)
    pool.wait_until_ready()
    pool.shrink_to_the_newest()
    pool.back_to_the_first()
    load.stop()
    assert pool.exit_codes == [0, 0, 0, 0]

    settled = shop.wait_for_events(
        lambda event: event.type == "payout.settled", len(withdrawals), timeout_s=120
    )
    assert {event.data["withdrawal_id"] for event in settled} == set(withdrawals)
    made = system.made_by_bank()
    assert {made[event.data["end_to_end_id"]] for event in settled} == {1}
    paid_out = 100 * len(withdrawals) // len(SELLERS)
    for seller in SELLERS:
        assert system.balances(shop, seller) == {
            "held": 0,
            "available": 1_000_000 - paid_out,
            "in_payout": 0,
            "paid_out": paid_out,
        }
    assert system.broken_promises() == []
