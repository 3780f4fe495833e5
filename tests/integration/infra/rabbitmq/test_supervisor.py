import os
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from infra.rabbitmq.consumer import SHORT_BATCH_BYTES
from tests.integration.infra.rabbitmq.rabbitmq_support import Cable, depth, send, send_commands, wait_until

PROGRAM = Path(__file__).parent / "worker_process.py"
CHECKOUT = Path(__file__).parents[4]


@contextmanager
def _process(*arguments: str) -> Iterator[subprocess.Popen[str]]:
    process = subprocess.Popen(
        [sys.executable, str(PROGRAM), *arguments],
        stdout=subprocess.PIPE,
        text=True,
        env={**os.environ, "PYTHONPATH": str(CHECKOUT)},
    )
    try:
        yield process
    finally:
        process.kill()
        process.communicate()


def _await_line(process: subprocess.Popen[str], start: str) -> None:
    assert process.stdout is not None
    for line in process.stdout:
        if line.startswith(start):
            return
    raise AssertionError(f"ended without {start!r}")


def _command(url: str, count: int = 1) -> None:
    send_commands(url, *[b"{}"] * count)


@pytest.mark.parametrize("signal_number", [signal.SIGTERM, signal.SIGINT])
def test_stopped_worker_finishes_its_batch_and_exits_0(url: str, signal_number: signal.Signals) -> None:
    _command(url)
    with _process(url, "1.0") as process:
        _await_line(process, "begun")
        process.send_signal(signal_number)
        _await_line(process, "done")
        assert process.wait(10) == 0
    assert depth(url, "escrow.hold") == 0


def test_flood_of_releases_leaves_one_thread_for_new_orders(url: str) -> None:
    with _process(url, "0", "storm") as process:
        for _ in range(2):
            # So large that each is a full batch.
            send(url, "holdfast.deliver", "escrow.release", bytes(SHORT_BATCH_BYTES + 1), type="release_hold")
            _await_line(process, "releasing")
        _command(url)
        _await_line(process, "done")


def test_idle_worker_stops_promptly(url: str) -> None:
    _command(url)
    with _process(url, "0") as process:
        _await_line(process, "done")
        began = time.monotonic()
        process.terminate()
        assert process.wait(10) == 0
        assert time.monotonic() - began < 2 + 3, "sooner than with a handler that hangs"


@pytest.mark.release
def test_worker_with_a_hung_handler_stops_and_requeues_its_message(url: str) -> None:
    _command(url)
    with _process(url, "60") as process:
        _await_line(process, "begun")
        process.terminate()
        assert process.wait(15) == 0
    wait_until(lambda: depth(url, "escrow.hold") == 1)


@pytest.mark.release
def test_worker_stops_in_time_when_the_broker_is_silent(url: str) -> None:
    with Cable(url) as cable:
        _command(url)
        with _process(cable.url, "0") as process:
            _await_line(process, "done")
            cable.silent = True
            process.terminate()
            assert process.wait(15) == 0


def test_worker_waiting_for_the_database_consumes_nothing_and_can_stop(url: str) -> None:
    _command(url)
    with _process(url, "0", "database") as process:
        _await_line(process, "waiting")
        assert depth(url, "escrow.hold") == 1
        process.terminate()
        assert process.wait(10) == 0


@pytest.mark.release
@pytest.mark.parametrize("wrong", ["thread", "worker", "consumer"])
def test_dead_thread_ends_the_worker_with_exit_code_1(url: str, wrong: str) -> None:
    """
    Stock Dramatiq keeps running after a thread dies, so the process looks alive while its queue
    fills.
    """
    _command(url)
    with _process(url, "0", wrong) as process:
        assert process.wait(20) == 1
    wait_until(lambda: depth(url, "escrow.hold") == 1)


@pytest.mark.release
def test_worker_exits_when_its_liveness_check_keeps_failing(url: str) -> None:
    _command(url)
    with _process(url, "600", "hung") as process:
        _await_line(process, "begun")
        assert process.wait(30) == 1
    wait_until(lambda: depth(url, "escrow.hold") == 1)


def test_killed_worker_loses_no_message(url: str) -> None:
    _command(url, 20)
    with _process(url, "60") as process:
        _await_line(process, "begun")
        process.kill()
        process.wait(10)
    wait_until(lambda: depth(url, "escrow.hold") == 20)
