"""Workers keep running when nobody reads their log output."""

import os
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.workflow_support.outsider import fresh, order_data
from tests.workflow_support.system import CHECKOUT, Process, System

pytestmark = pytest.mark.release

WORKERS = ("payment", "escrow", "relay", "bank")


class ProcessWithLostLog(Process):
    """A process whose standard error is what the test gives it."""

    stderr = 2

    def start(self) -> None:
        self._ready.unlink(missing_ok=True)
        self._process = subprocess.Popen(
            self._command,
            env=self._environment | {"HOLDFAST_LOG_SAMPLE_LINES": "0"},
            cwd=CHECKOUT,
            stdout=self.stderr,
            stderr=self.stderr,
        )

    @property
    def log(self) -> str:
        return "(lost on purpose)"


@pytest.fixture(params=["full disk", "closed pipe"])
def lost_stderr(request: pytest.FixtureRequest) -> Iterator[int]:
    if request.param == "full disk":
        with Path("/dev/full").open("wb") as full:
            yield full.fileno()
    else:
        reading, writing = os.pipe()
        os.close(reading)
        yield writing
        os.close(writing)


@pytest.fixture
def replaced_workers(system: System, tmp_path: Path, lost_stderr: int) -> Iterator[list[ProcessWithLostLog]]:
    """Replace the system's workers by ones whose log is not read, and restore them afterwards."""
    instead = []
    for name in WORKERS:
        process = system.processes[name]
        process.stop()
        instead.append(ProcessWithLostLog(name, process._command, process._environment, tmp_path))
        instead[-1].stderr = lost_stderr
    try:
        for process in instead:
            process.start()
        for process in instead:
            process.wait_until_ready()
        yield instead
    finally:
        for process in instead:
            if process.is_running:
                process.kill()
        for name in WORKERS:
            system.processes[name].start()
        for name in WORKERS:
            system.processes[name].wait_until_ready()


def test_workers_hold_and_release_orders_while_their_stderr_is_not_read(
    system: System, replaced_workers: list[ProcessWithLostLog]
) -> None:
    """
    The bank feed, the relay and the workers all log at start-up and shutdown, so each of them
    writes to its unread stderr during this test.
    """
    shop = system.a_shop("--funding", "announced")
    # Each of these is a line in the log of its worker.
    for _ in range(5):
        shop.publish(shop.message({"id": fresh("e"), "type": "order.paid", "is": "no event"}))
    orders = [order_data(splits={"s-1": 1_000}) for _ in range(12)]
    for order in orders:
        shop.send_event("order.paid", order)
    system.buyers_pay(*orders)
    shop.wait_for_events(lambda event: event.type == "order.held", len(orders), timeout_s=60)
    shop.wait_for_events(lambda event: event.type == "hold.released", len(orders), timeout_s=60)
    assert [process.stop() for process in replaced_workers] == [0] * len(replaced_workers)
