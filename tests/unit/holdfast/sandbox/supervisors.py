"""Run a supervisor, and watch the states of its processes."""

import json
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from holdfast.launcher.supervisor import Folders, Plan

TIMEOUT_SECONDS = 20.0


@dataclass(slots=True)
class Running:
    """A supervisor under test."""

    folders: Folders
    process: subprocess.Popen[bytes]

    def states(self) -> dict[str, dict[str, object]]:
        if not self.folders.state.exists():
            return {}
        processes: dict[str, dict[str, object]] = json.loads(self.folders.state.read_text())["processes"]
        return processes

    def wait(self, condition: Callable[[dict[str, dict[str, object]]], bool]) -> dict[str, dict[str, object]]:
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while not condition(states := self.states()):
            assert time.monotonic() < deadline, states
            assert self.process.poll() is None, self.process.returncode
            time.sleep(0.01)
        return states

    def wait_ready(self, *names: str) -> dict[str, dict[str, object]]:
        return self.wait(
            lambda states: set(states) == set(names) and all(s["state"] == "ready" for s in states.values())
        )

    def follow(self, plan: Plan) -> None:
        plan.save(self.folders.plan)
        self.process.send_signal(signal.SIGHUP)


@pytest.fixture
def supervise(tmp_path: Path) -> Iterator[Callable[[Plan], Running]]:
    """Return a function that runs a plan; whatever is left at the end is killed."""
    folders = Folders(tmp_path / "run", tmp_path / "log")
    folders.log.mkdir()
    started: list[subprocess.Popen[bytes]] = []

    def start(plan: Plan) -> Running:
        plan.save(folders.plan)
        command = [sys.executable, "-m", "holdfast.sandbox.background", folders.run, folders.log]
        with folders.supervisor_log.open("ab") as log:
            process = subprocess.Popen(command, stdout=log)
        started.append(process)
        return Running(folders, process)

    yield start
    for process in started:
        process.kill()
        process.wait()
    folders.stop_orphans()


def pid_of(states: dict[str, dict[str, object]], name: str) -> int:
    pid = states[name]["pid"]
    assert isinstance(pid, int)
    return pid
