"""
Database outage, broker outage and graceful shutdown during processing.

Real servers of this module's own, stopped and started under a running process with all workers.
"""

import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from holdfast.sandbox.postgres import PrivatePostgres
from holdfast.sandbox.rabbitmq import PrivateRabbitMQ
from holdfast.sandbox.services import services_in, start_services
from infra.rabbitmq import topology
from infra.settings import Settings
from tests.crash.bank_at_edge import ExternalBank
from tests.crash.crash_places import FaultySite
from tests.crash.crash_sites import open_site, prepare_database
from tests.workflow_support import broker_nodes
from tests.workflow_support.child_processes import wait_until
from tests.workflow_support.outsider import fresh

ORDERS = 200
# Closing connections after the drain; infra/rabbitmq/supervisor.py.
CLOSING_SECONDS = 5.0

# Starting two servers is most of it.
pytestmark = [pytest.mark.release, pytest.mark.timeout(900)]


@pytest.fixture(scope="module")
def servers(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[PrivatePostgres, PrivateRabbitMQ]]:
    folder = tmp_path_factory.mktemp("servers")
    services = services_in(folder)
    start_services(services)
    assert services.postgres is not None
    assert services.rabbitmq is not None
    yield services.postgres, services.rabbitmq
    services.stop()


@pytest.fixture
def faulty_site(servers: tuple[PrivatePostgres, PrivateRabbitMQ], tmp_path: Path) -> Iterator[FaultySite]:
    database, broker = servers
    name = fresh("holdfast").replace("-", "_")
    database.create_database(name)
    prepare_database(database.url(name))
    broker_nodes.add_vhost(broker, name)
    # Nothing is paid out here, and the bank is unavailable.
    bank = ExternalBank(tmp_path, "", url="http://127.0.0.1:9")
    with open_site(
        broker_url=broker.url(name),
        database_url=database.url(name),
        bank=bank,
        folder=tmp_path / "site",
        sellers=False,
    ) as site:
        yield FaultySite(site)


def _alternate(lines: list[dict[str, Any]], first: str, second: str) -> bool:
    """The log has one line for each change of state, and never the same one twice in a row."""
    names = [line["event"] for line in lines]
    return names == [first, second] * (len(names) // 2)


def test_messages_wait_during_a_database_outage_and_work_resumes(
    faulty_site: FaultySite, servers: tuple[PrivatePostgres, PrivateRabbitMQ]
) -> None:
    site = faulty_site.site
    database = servers[0]
    child = site.start()
    site.wait_until_ready()
    before = faulty_site.orders(ORDERS)
    wait_until(lambda: faulty_site.held(before) > 0, what="the work has begun")
    site.engine.dispose()
    database.stop()
    during = faulty_site.orders(ORDERS)
    wait_until(lambda: bool(site.logged("work_suspended")), what="it noticed", log=site.read_log)
    database.start()
    database.wait_until_ready()
    site.engine.dispose()
    faulty_site.wait_until_held([*before, *during])
    wait_until(lambda: len(site.logged("work_resumed")) == len(site.logged("work_suspended")), what="resumed")
    assert not child.ended.done(), "it waited, and did not die of it"
    assert _alternate(site.logged("work_suspended", "work_resumed"), "work_suspended", "work_resumed")
    for loop in {line["loop"] for line in site.logged("loop_failing")} - {"returns"}:
        lines = [line for line in site.logged("loop_failing", "loop_recovered") if line["loop"] == loop]
        assert len(lines) <= 2, f"one line when it starts, one when it ends: {lines}"
    faulty_site.assert_no_message_failed()
    site.check_audit()


def test_idle_workers_record_a_database_outage_and_then_take_orders(
    faulty_site: FaultySite, servers: tuple[PrivatePostgres, PrivateRabbitMQ]
) -> None:
    site = faulty_site.site
    database = servers[0]
    site.start()
    site.wait_until_ready()
    wait_until(lambda: site.value("SELECT count(*) FROM high_water_marks") > 1, what="it has checkpoints")
    site.engine.dispose()
    database.stop()
    wait_until(lambda: bool(site.logged("work_suspended")), what="it noticed", log=site.read_log)
    database.start()
    database.wait_until_ready()
    site.engine.dispose()
    wait_until(lambda: bool(site.logged("outage_recorded")), what="it is recorded", log=site.read_log)
    faulty_site.wait_until_held(faulty_site.orders(1))
    faulty_site.assert_no_message_failed()


def test_confirmed_messages_are_processed_after_a_broker_outage(
    faulty_site: FaultySite, servers: tuple[PrivatePostgres, PrivateRabbitMQ]
) -> None:
    site = faulty_site.site
    broker = servers[1]
    child = site.start()
    site.wait_until_ready()
    before = faulty_site.orders(ORDERS)
    wait_until(lambda: faulty_site.held(before) > 0, what="the work has begun")
    broker.stop()
    wait_until(lambda: bool(site.logged("consumer_connection_lost")), what="it noticed")
    broker.start()
    broker.wait_until_ready()
    site.reconnect()
    after = faulty_site.orders(10)
    faulty_site.wait_until_held([*before, *after])
    for order in (before[0], before[-1], after[-1]):
        site.shop.wait_for_event("order.held", order_id=order)
    assert not child.ended.done(), "it waited, and did not die of it"
    lost = [line["queue"] for line in site.logged("consumer_connection_lost")]
    assert len(lost) == len(set(lost)), "one line for each connection, however often it tries"
    faulty_site.assert_no_message_failed()
    site.check_audit()


def test_sigterm_under_load_exits_cleanly_and_loses_no_order(faulty_site: FaultySite) -> None:
    site = faulty_site.site
    child = site.start()
    site.wait_until_ready()
    orders = faulty_site.orders(3 * ORDERS)
    wait_until(lambda: faulty_site.held(orders) > 0, what="the work has begun", poll_seconds=0.005)
    began = time.monotonic()
    assert child.terminate() == 0
    assert time.monotonic() - began < Settings.model_fields["drain_seconds"].default + CLOSING_SECONDS
    taken = site.value("SELECT count(*) FROM payments")
    assert taken + site.left_in(topology.PAYMENT_INTAKE) == len(orders), "each is in one place"
    site.start()
    faulty_site.wait_until_held(orders)
    faulty_site.assert_no_message_failed()
    site.wait_until_idle()
