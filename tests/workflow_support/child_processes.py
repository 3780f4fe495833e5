"""Start child processes within milliseconds through the fork server, and wait for them."""

import functools
import itertools
import json
import os
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from concurrent.futures import Future
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

CHECKOUT = Path(__file__).parent.parent.parent
TIMEOUT_SECONDS = 120.0


def crash_point_file(log: Path) -> Path:
    """Return the file in which a process records the failpoint at which it exits."""
    return log.with_suffix(".died-at")


def wait_until(
    met: Callable[[], Any],
    what: str = "the condition holds",
    *,
    log: Callable[[], object] = str,
    timeout_s: float = TIMEOUT_SECONDS,
    poll_seconds: float = 0.05,
    backs_off: bool = False,
) -> Any:
    """
    Return the condition's first true value; on timeout, fail with the current content of a log.

    `backs_off` is for a condition that stays true and is costly to check, such as one that connects or runs
    a command: the pause grows to a fifth of the time waited so far, and at most to a second.
    """
    began = time.monotonic()
    while not (value := met()):
        waited = time.monotonic() - began
        assert waited < timeout_s, f"not within {timeout_s} s: {what}\n{log()}"
        time.sleep(max(poll_seconds, min(waited / 5, 1.0)) if backs_off else poll_seconds)
    return value


@dataclass(frozen=True, slots=True)
class Child:
    """A child process with the interface of `subprocess.Popen`."""

    pid: int
    ended: Future[int]
    log: Path

    def poll(self) -> int | None:
        return self.ended.result() if self.ended.done() else None

    def wait(self, timeout: float | None = None) -> int:
        return self.ended.result(timeout)

    def send_signal(self, number: int) -> None:
        if not self.ended.done():
            with suppress(ProcessLookupError):
                os.kill(self.pid, number)

    def kill(self) -> None:
        self.send_signal(signal.SIGKILL)
        self.wait(TIMEOUT_SECONDS)

    def terminate(self) -> int:
        self.send_signal(signal.SIGTERM)
        return self.wait(TIMEOUT_SECONDS)

    def died_at(self) -> str:
        """Return the failpoint at which the process exited."""
        return crash_point_file(self.log).read_text()


def start_process(
    run: Sequence[str],
    environment: Mapping[str, str],
    log: Path,
    *,
    sabotage: str | None = None,
    die_at: Iterable[str] = (),
    launcher: Launcher | None = None,
) -> Child:
    """
    Start a process, which exits no later than this one.

    Args:
        run: a module and its arguments, as after `python -m`; `holdfast` and a command of it; or
            `everything`, which is all workers in one process.
        environment: variables to add to this process's own, whose HOLDFAST_ variables are not inherited.
        log: the file to which its output is added.
        sabotage: a deliberate defect, see tests/crash/sabotages.py.
        die_at: failpoints; it exits at the first that it reaches.
        launcher: the fork server of another release.
    """
    order = {"run": list(run), "sabotage": sabotage, "die_at": list(die_at)}
    return (launcher or _launcher()).start({**order, "environment": dict(environment), "log": str(log)}, log)


class Launcher:
    """Client of the fork server (forkserver.py)."""

    def __init__(self, python: str | Path = sys.executable, checkout: Path = CHECKOUT) -> None:
        self._program = subprocess.Popen(
            [python, "-m", "tests.workflow_support.forkserver"],
            cwd=checkout,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
        )
        self._lock = threading.Lock()
        self._started: dict[str, Future[int]] = {}
        self._ended: dict[str, Future[int]] = {}
        self._names = itertools.count(1)
        threading.Thread(target=self._listen, name="nursery", daemon=True).start()

    def start(self, order: Mapping[str, object], log: Path) -> Child:
        name = str(next(self._names))
        started = self._started[name] = Future[int]()
        ended = self._ended[name] = Future[int]()
        line = json.dumps({**order, "name": name}) + "\n"
        with self._lock:
            assert self._program.stdin is not None
            self._program.stdin.write(line.encode())
            self._program.stdin.flush()
        return Child(started.result(TIMEOUT_SECONDS), ended, log)

    def _listen(self) -> None:
        assert self._program.stdout is not None
        for line in self._program.stdout:
            match line.decode().split():
                case ["started", name, pid]:
                    self._started.pop(name).set_result(int(pid))
                case ["ended", name, code]:
                    self._ended.pop(name).set_result(int(code))
        for waiting in (*self._started.values(), *self._ended.values()):
            waiting.set_exception(RuntimeError("the forkserver has ended"))


@functools.cache
def _launcher() -> Launcher:
    """Return the shared launcher; imports are most of a worker's start-up time."""
    return Launcher()
