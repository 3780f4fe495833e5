"""A worker with a wrong host clock reports it and bases no decision on it."""

import sys
from collections.abc import Iterator
from pathlib import Path

import httpx
import pytest

from holdfast.sandbox.ports import choose_ports
from tests.workflow_support.child_processes import wait_until
from tests.workflow_support.outsider import order_data
from tests.workflow_support.system import Process, System

pytestmark = pytest.mark.release

TIMEOUT_SECONDS = 30.0
# The worker as it is, in a process whose time is ten minutes behind.
_BEHIND = """
import datetime, runpy, time
real = time.time
time.time = lambda: real() - 600
class Behind(datetime.datetime):
    @classmethod
    def now(cls, tz=None):
        return datetime.datetime.fromtimestamp(time.time(), tz)
# Where time-stamps are judged and made, should either ask this machine.
import infra.messaging.ingress, infra.messaging.outbox_publisher
infra.messaging.ingress.datetime = infra.messaging.outbox_publisher.datetime = Behind
runpy.run_module("workers.payment.worker", run_name="__main__")
"""


@pytest.fixture
def port(tmp_path: Path) -> int:
    return choose_ports(tmp_path / "ports.json", ["health"])["health"]


@pytest.fixture
def worker_with_slow_clock(system: System, tmp_path: Path, port: int) -> Iterator[Process]:
    """Replace the system's only payment worker by one whose clock is ten minutes behind."""
    usual = system.processes["payment"]
    assert usual.stop() == 0
    environment = system.environment | {"HOLDFAST_METRICS_PORT": str(port)}
    process = Process("payment-behind", [sys.executable, "-c", _BEHIND], environment, tmp_path)
    process.start()
    process.wait_until_ready()
    yield process
    assert process.stop() == 0
    usual.start()
    usual.wait_until_ready()


def test_worker_with_a_slow_clock_accepts_valid_orders_but_reports_unready(
    system: System, worker_with_slow_clock: Process, port: int
) -> None:
    """By the worker's own clock, all 20 orders would be quarantined as `stale_timestamp`."""
    shop = system.a_shop()
    orders = [order_data() for _ in range(20)]
    for order in orders:
        shop.send_event("order.paid", order)
    for order in orders:
        shop.wait_for_event("order.held", order_id=order["order_id"])

    def readiness():
        answer = httpx.get(f"http://127.0.0.1:{port}/readyz")
        return answer.status_code, answer.text

    # A reading that arrives half a second late says 599 s, until the next one.
    expected = (503, "this machine's clock is 600 s behind the database's\n")
    wait_until(
        lambda: readiness() == expected, "the clock is reported", log=readiness, timeout_s=TIMEOUT_SECONDS
    )
    metrics = httpx.get(f"http://127.0.0.1:{port}/metrics").text
    assert "holdfast_clock_agrees 0.0" in metrics
    assert "clock_off" in worker_with_slow_clock.log
