"""The supervisor of `make up`: restarts, scales, drains, and leaves nothing running."""

import os
import signal
import sys
from collections.abc import Callable

import pytest

from holdfast.launcher.process_records import find_running, is_alive, record_of
from holdfast.launcher.supervisor import Plan, pause_seconds
from tests.unit.holdfast.sandbox.supervisors import TIMEOUT_SECONDS, Running, pid_of, supervise
from tests.workflow_support.child_processes import wait_until

pytestmark = pytest.mark.system

__all__ = ["supervise"]

READY_THEN_WAIT = """
import os, pathlib, signal, sys, time
signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
pathlib.Path(os.environ["HOLDFAST_READY_FILE"]).touch()
while True:
    time.sleep(0.1)
"""
IGNORES_STOPPING = READY_THEN_WAIT.replace("lambda *_: sys.exit(0)", "signal.SIG_IGN")


def a_program(text: str) -> tuple[str, ...]:
    return (sys.executable, "-c", text)


def test_process_is_ready_only_after_its_ready_file(supervise: Callable[[Plan], Running]) -> None:
    plan = Plan(
        {"early": a_program(READY_THEN_WAIT), "never": a_program("import signal; signal.pause()")},
        {"early": 1, "never": 1},
        5.0,
    )
    states = supervise(plan).wait(lambda s: s.get("early.1", {}).get("state") == "ready")
    assert states["never.1"]["state"] == "starting"


def test_killed_process_is_restarted(supervise: Callable[[Plan], Running]) -> None:
    running = supervise(Plan({"worker": a_program(READY_THEN_WAIT)}, {"worker": 1}, 5.0))
    first = pid_of(running.wait_ready("worker.1"), "worker.1")
    os.kill(first, signal.SIGKILL)
    states = running.wait(lambda s: s["worker.1"]["state"] == "ready" and s["worker.1"]["pid"] != first)
    assert states["worker.1"]["restarts"] == 1
    assert states["worker.1"]["last_exit"] == -signal.SIGKILL


def test_process_is_restarted_even_after_exit_code_zero(
    supervise: Callable[[Plan], Running],
) -> None:
    running = supervise(Plan({"worker": a_program(READY_THEN_WAIT)}, {"worker": 1}, 5.0))
    first = pid_of(running.wait_ready("worker.1"), "worker.1")
    os.kill(first, signal.SIGTERM)
    states = running.wait(lambda s: s["worker.1"]["state"] == "ready" and s["worker.1"]["pid"] != first)
    assert states["worker.1"]["last_exit"] == 0


def test_scaling_adds_and_stops_instances_without_restarting_the_others(
    supervise: Callable[[Plan], Running],
) -> None:
    commands = {"worker": a_program(READY_THEN_WAIT)}
    running = supervise(Plan(commands, {"worker": 1}, 5.0))
    first = pid_of(running.wait_ready("worker.1"), "worker.1")

    running.follow(Plan(commands, {"worker": 3}, 5.0))
    more = running.wait_ready("worker.1", "worker.2", "worker.3")
    assert pid_of(more, "worker.1") == first

    running.follow(Plan(commands, {"worker": 1}, 5.0))
    assert pid_of(running.wait_ready("worker.1"), "worker.1") == first
    assert record_of(pid_of(more, "worker.3")) is None


def test_stopped_supervisor_leaves_no_process_and_no_record(supervise: Callable[[Plan], Running]) -> None:
    running = supervise(Plan({"worker": a_program(READY_THEN_WAIT)}, {"worker": 2}, 5.0))
    states = running.wait_ready("worker.1", "worker.2")
    running.process.terminate()
    assert running.process.wait(timeout=TIMEOUT_SECONDS) == 0
    assert [record_of(pid_of(states, name)) for name in states] == [None, None]
    assert list(running.folders.run.glob("worker.*")) == []


def test_process_that_ignores_sigterm_is_killed_after_the_timeout(
    supervise: Callable[[Plan], Running],
) -> None:
    running = supervise(Plan({"worker": a_program(IGNORES_STOPPING)}, {"worker": 1}, 0.3))
    pid = pid_of(running.wait_ready("worker.1"), "worker.1")
    running.process.terminate()
    assert running.process.wait(timeout=TIMEOUT_SECONDS) == 0
    assert record_of(pid) is None


def test_new_supervisor_stops_the_orphans_of_a_killed_one(supervise: Callable[[Plan], Running]) -> None:
    """Otherwise twice as many workers would run as were requested."""
    plan = Plan({"worker": a_program(READY_THEN_WAIT)}, {"worker": 1}, 5.0)
    killed = supervise(plan)
    killed.wait_ready("worker.1")
    orphan = find_running(killed.folders.instance_record("worker.1"))
    assert orphan is not None
    killed.process.kill()
    killed.process.wait()
    assert is_alive(orphan)

    killed.folders.state.unlink()
    second = supervise(plan)
    assert pid_of(second.wait_ready("worker.1"), "worker.1") != orphan.pid
    assert not is_alive(orphan)


def test_supervisor_that_fails_stops_its_processes(supervise):
    commands = {"worker": a_program(READY_THEN_WAIT)}
    running = supervise(Plan(commands, {"worker": 1}, 5.0))
    record = record_of(pid_of(running.wait_ready("worker.1"), "worker.1"))
    running.folders.instance_log("worker.2").mkdir()
    running.follow(Plan(commands, {"worker": 2}, 5.0))
    assert running.process.wait(TIMEOUT_SECONDS) == 1
    wait_until(lambda: not is_alive(record), timeout_s=TIMEOUT_SECONDS)


def test_pauses_between_restarts_grow_to_half_a_minute() -> None:
    pauses = [pause_seconds(crashes) for crashes in range(1, 40)]
    assert pauses[:4] == [0.2, 0.4, 0.8, 1.6]
    assert pauses == sorted(pauses)
    assert pauses[-1] == 30.0
