"""A lagging standby is promoted under load: events sent to shops are reproduced with the same ids."""

import json
import threading
import time
from collections.abc import Callable, Iterator
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, Self

import psycopg
import pytest

from holdfast.sandbox.ports import LOOPBACK
from tests.recovery.restored_system import (
    an_order,
    emitted_for_holds,
    enrol,
    ids_at_bank,
    is_recovered,
    report,
)
from tests.workflow_support.outsider import Shop, order_data
from tests.workflow_support.postgres_pair import PostgresPair, eventually
from tests.workflow_support.system import System

pytestmark = pytest.mark.release

SELLERS = [f"s-{number}" for number in range(4)]
ORDERS_A_SECOND = 20


@pytest.fixture
def system(pair: PostgresPair, make_vhost: Callable[[], str], tmp_path: Path) -> Iterator[System]:
    # The settings want a host where a URL has its host; the two that count are parameters.
    url = pair.url("holdfast").replace("@/", f"@{LOOPBACK}/")
    running = System(broker_url=make_vhost(), database_url=url, folder=tmp_path)
    try:
        running.start()
        yield running
    finally:
        running.close()


class Load:
    """A shop that keeps publishing orders, over its own connection, until it is stopped."""

    def __init__(self, system: System, shop: Shop) -> None:
        self.orders: list[dict[str, Any]] = []
        self._system = system
        self._shop = shop
        self._voice = Shop(system.broker_url, shop.id, shop.key, system._holdfast_keys, prefix=shop.prefix)
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._run)

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stop.set()
        self._thread.join()
        self._voice.close()

    def _run(self) -> None:
        while not self._stop.wait(1 / ORDERS_A_SECOND):
            order = order_data(splits={SELLERS[len(self.orders) % len(SELLERS)]: 100})
            self._voice.send_event("order.paid", order)
            self._system.buyers_pay(order)
            self.orders.append(order)


@pytest.mark.timeout(900)
def test_lagging_failover_restores_every_acknowledged_order_and_pays_nothing_twice(
    system: System, pair: PostgresPair
) -> None:
    shop = system.a_shop()
    enrol(shop, *SELLERS)
    first = order_data(splits=dict.fromkeys(SELLERS, 50_000))
    shop.send_event("order.paid", first)
    system.buyers_pay(first)
    shop.wait_for_events(lambda event: event.type == "hold.released", len(SELLERS))
    pair.wait_until_caught_up()

    with Load(system, shop) as load:
        time.sleep(2)
        pair.cut_off_standby()
        withdrawals = [shop.withdraws(seller, 1_000) for seller in SELLERS]
        for withdrawal in withdrawals[:2]:
            shop.wait_for_event("payout.settled", withdrawal_id=withdrawal)
        system.bank_behaves("late", delay_seconds=20)
        in_flight = [shop.withdraws(seller, 500) for seller in SELLERS]
        for withdrawal in in_flight:
            shop.wait_for_event("withdrawal.accepted", withdrawal_id=withdrawal)
        time.sleep(5)
        pair.fail_over()
        eventually(lambda: is_recovered(system), "what was forgotten is heard again")
    system.bank_behaves("settle")

    for order in load.orders:
        shop.wait_for_event("order.held", order_id=order["order_id"])
    emitted = emitted_for_holds(shop)
    assert len(emitted) == len(load.orders) + 1
    assert all(len(different) == 1 for different in emitted.values()), "one order, one answer, the same holds"
    eventually(lambda: report(system) == (True, {}), "every transfer of the bank is known")
    # Payouts resume automatically.
    for withdrawal in [*withdrawals, *in_flight]:
        shop.wait_for_event("payout.settled", withdrawal_id=withdrawal, timeout_s=180)
    paid = ids_at_bank(system)
    assert len(paid) == len(set(paid)) == len(withdrawals) + len(in_flight)
    assert {row[0] for row in held_orders(pair)} >= set(emitted), "what was told is in the books"
    assert system.broken_promises() == []


def held_orders(pair: PostgresPair) -> list[tuple[str]]:
    with psycopg.connect(pair.url("holdfast")) as connection:
        return connection.execute("SELECT DISTINCT order_id FROM holds").fetchall()


@pytest.mark.timeout(900)
def test_possible_broker_restart_is_reported_and_keeps_payouts_stopped(
    system: System, pair: PostgresPair
) -> None:
    shop = system.a_shop()
    enrol(shop, "s")
    an_order(system, shop, {"s": 5_000})
    pair.wait_until_caught_up()
    pair.cut_off_standby()
    relay = system.processes["relay"]
    relay.kill()
    unobserved_at = datetime.now(UTC)
    relay.start()
    # Its release takes longer than the new relay's first checkpoints.
    relay.wait_until_ready()
    an_order(system, shop, {"s": 100})
    pair.fail_over()

    def run(*arguments: str) -> tuple[int, str]:
        return system._terminal.run(["recover", *arguments])

    eventually(lambda: "may have restarted" in run("report")[1], "the report names the gap", poll_seconds=1)
    [loss] = json.loads(run("report", "--json")[1])["forgotten"]
    since, until = (datetime.fromisoformat(loss["gap"][name]) for name in ("since", "until"))
    assert since < unobserved_at < until
    exit_code, output = run("replay", "--why", "failover")
    assert exit_code == 1
    assert f"may lack the events sent from {since:%Y-%m-%d %H:%M:%S}" in output
    assert "releases are paused" in output
    assert not is_recovered(system)

    waiting = shop.withdraws("s", 1_000)
    shop.wait_for_event("withdrawal.accepted", withdrawal_id=waiting)
    exit_code, output = run("resume", "--why", "alone", "--operator", "ada")
    assert exit_code == 2
    assert "republish" in output
    assert ids_at_bank(system) == []
    assert run("resume", "--why", "republished", "--operator", "ada", "--second-operator", "ben")[0] == 0
    shop.wait_for_event("payout.settled", withdrawal_id=waiting)
