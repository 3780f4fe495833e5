"""
examples/webshop as two web processes and two consumers, each in a folder of its own.

Each of them is killed while orders arrive, and so is the broker. WEBSHOP_ORDERS sets the number of orders.
"""

import json
import os
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress

import httpx
import psycopg
import pytest

from holdfast.sandbox.ports import choose_ports
from holdfast.sandbox.services import services_in, start_services
from holdfast_client import generate_key
from tests.workflow_support.child_processes import wait_until
from tests.workflow_support.plain_shops import PLAIN
from tests.workflow_support.system import CHECKOUT, System, sql

ORDERS = int(os.environ.get("WEBSHOP_ORDERS", "50"))
SELLERS = [f"s-{number}" for number in range(7)]
VICTIMS = ("web-1", "consumer-1", "web-2", "consumer-2", "broker")
STUCK = "o-1"

pytestmark = [pytest.mark.release, pytest.mark.timeout(900)]


@pytest.fixture
def broker(tmp_path):
    services = services_in(tmp_path / "servers", database=False)
    start_services(services)
    yield services.rabbitmq
    services.discard()


@pytest.fixture
def system(broker, database_url, tmp_path):
    running = System(broker_url=broker.url(), database_url=database_url, folder=tmp_path)
    try:
        running.start()
        yield running
    finally:
        running.close()


class Webshop:
    def __init__(self, system, database_url, folder, leaving):
        self._system = system
        self._database_url = database_url
        self._folder = folder
        self._ports = choose_ports(folder / "shop-ports.json", ["web-1", "web-2"])
        self._http = leaving.enter_context(httpx.Client(trust_env=False, timeout=60))
        self._processes = {}
        leaving.callback(lambda: [self.kill(name) for name in self._processes])
        terms = ("--protection-days", "3", "--fee-bps", "1000", "--unpaid-days", "0")
        system.holdfast("shop", "create", *PLAIN, "acme", *terms, "--reference-prefix", "ACME")
        public = generate_key(folder / "acme.key")
        system.holdfast("shop", "key", "add", "acme", "--scope", "orders", "--ed25519", public)
        file = {"shop": "acme", "broker_url": system.broker_url, "reference_prefix": "ACME"}
        file |= system.holdfast_json("keys", "public") | {"signing_key": (folder / "acme.key").read_text()}
        for name in ("database", *VICTIMS[:-1]):
            (folder / name).mkdir()
            (folder / name / "acme.holdfast.json").write_text(json.dumps(file))
        self.start("database")
        assert self._processes.pop("database").wait() == 0, self.logs()

    def start(self, name):
        environment = os.environ | {
            "PYTHONPATH": os.pathsep.join([str(CHECKOUT), str(CHECKOUT / "clients/python/src")]),
            "SHOP_FILE": "acme.holdfast.json",
            "SHOP_DATABASE_URL": self._database_url,
            "PORT": str(self._ports.get(name)),
        }
        command = [sys.executable, "-m", f"examples.webshop.{name.partition('-')[0]}"]
        with (self._folder / f"shop-{name}.log").open("ab") as log:
            self._processes[name] = subprocess.Popen(
                command, cwd=self._folder / name, env=environment, stdout=log, stderr=log
            )

    def kill(self, name):
        assert self._processes[name].poll() is None, self.logs()
        self._processes[name].kill()
        self._processes[name].wait()

    def logs(self, last=3_000):
        return "\n".join(f"{log.name}: {log.read_text()[-last:]}" for log in self._folder.glob("shop-*.log"))

    def call(self, method, path, body=None, *, first=0):
        """Call either web process until one responds, as a browser behind a load balancer would."""
        ports = list(self._ports.values())

        def attempt():
            for port in ports[first:] + ports[:first]:
                with suppress(httpx.TransportError):
                    return [self._http.request(method, f"http://127.0.0.1:{port}{path}", json=body)]
            return None

        [response] = wait_until(attempt, "a web process responds", log=self.logs)
        return response.raise_for_status().json()

    def buy(self, number):
        """Order from two sellers, and pay unless the number ends in 0."""
        splits = {SELLERS[number % 7]: 1_000 + number, SELLERS[(number + 1) % 7]: 250}
        cart = {"order_id": f"o-{number}", "buyer_id": "b-1", "splits": splits}
        reference = self.call("POST", "/orders", cart, first=number % 2)["payment_reference"]
        if number % 10:
            self._system.buyers_pay(
                {"bank_reference": reference, "amount": sum(splits.values()), "currency": "EUR"}
            )

    def column(self, statement):
        with psycopg.connect(self._database_url, autocommit=True) as connection:
            cursor = connection.execute(statement)
            return [row[0] for row in cursor] if cursor.description else []

    def count(self, table):
        return self.column(f"SELECT count(*) FROM {table}")[0]

    def wait_until(self, met, what):
        wait_until(met, what, log=self.logs, timeout_s=300)

    def wait_for_shipments(self, orders):
        shipped = "SELECT order_id FROM shipments GROUP BY 1 HAVING count(*) = 2"
        self.wait_until(lambda: sorted(self.column(shipped)) == sorted(orders), "the paid orders ship")


@pytest.fixture
def shop(system, blank_database_url, tmp_path):
    with ExitStack() as leaving:
        shop = Webshop(system, blank_database_url, tmp_path, leaving)
        for name in VICTIMS[:-1]:
            shop.start(name)
        yield shop


def kill_while_buyers_order(shop, broker, victim, numbers):
    table = "orders" if victim.startswith("web") else "handled_events"
    enough = shop.count(table) + len(numbers) // 3
    with ThreadPoolExecutor(4) as buyers:
        bought = buyers.map(shop.buy, numbers)
        shop.wait_until(lambda: shop.count(table) > enough, "the work has begun")
        if victim == "broker":
            broker.kill()
        else:
            shop.kill(victim)
        # Checkouts need neither the victim nor the broker.
        list(bought)
    if victim == "broker":
        broker.start()
        broker.wait_until_ready()
    else:
        shop.start(victim)


def paid(orders):
    return {f"o-{number}" for number in range(orders) if number % 10}


def test_webshop_ships_each_funded_order_once_and_matches_holdfasts_balances_despite_kills(
    shop, system, broker
):
    shop.column(f"ALTER TABLE shipments ADD CONSTRAINT failing CHECK (order_id <> '{STUCK}')")
    for turn, victim in enumerate(VICTIMS):
        numbers = range(ORDERS * turn // len(VICTIMS), ORDERS * (turn + 1) // len(VICTIMS))
        if victim == "broker":
            shop.wait_for_shipments(paid(numbers.start) - {STUCK})
            shop.wait_until(lambda: "CheckViolation" in shop.logs(last=0), "the failure is logged")
            shop.column("ALTER TABLE shipments DROP CONSTRAINT failing")
        kill_while_buyers_order(shop, broker, victim, numbers)

    shop.wait_for_shipments(paid(ORDERS))
    funded = sql(system, "SELECT order_id FROM payments WHERE funded_at IS NOT NULL")
    assert {order_id for (order_id,) in funded} == paid(ORDERS)
    released = "SELECT count(*) FROM holds WHERE state = 'released'"
    shop.wait_until(lambda: sql(system, released) == [(2 * len(funded),)], "the paid orders are released")
    shop.wait_until(lambda: shop.count("outbox WHERE answer = 'accepted'") == ORDERS, "all orders are held")
    [(events,)] = sql(system, "SELECT count(*) FROM events WHERE shop_id = 'acme'")
    shop.wait_until(lambda: shop.count("handled_events") >= events, "all events are handled")
    for seller in SELLERS:
        true = system.holdfast_json("balances", "--shop", "acme", "--seller", seller)["balances"]["EUR"]
        books = shop.call("GET", f"/sellers/{seller}")["EUR"]
        assert true["available"] > 0
        assert {account: books[account] for account in true} == true
    assert system.broken_promises() == []
