"""Keeps processes running, for `holdfast run` in the foreground and `holdfast up` in the background.

A process that exits is restarted with backoff. SIGTERM drains all processes and exits; in the background,
SIGHUP reloads the plan. The current state is written to `state.json` for readiness checks.

Processes that start together are forked from one short-lived fork server. A restart runs a new interpreter,
and so loads the code that is installed by then.
"""

import json
import os
import select
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Mapping
from contextlib import nullcontext, suppress
from dataclasses import dataclass, field
from enum import StrEnum
from pathlib import Path

from holdfast.launcher.fork_server import ForkedProcess, ForkServer, can_fork, end_with_parent
from holdfast.launcher.process_records import kill_group, record_of, save_record, stop_recorded
from infra.files import read_json_object, write_whole

READY_FILE_VARIABLE = "HOLDFAST_READY_FILE"
METRICS_PORT_VARIABLE = "HOLDFAST_METRICS_PORT"

_FIRST_PAUSE_SECONDS = 0.2
_LONGEST_PAUSE_SECONDS = 30.0
# A process that ran this long started successfully, so its crash count is reset.
_SETTLED_SECONDS = 30.0
_READY_POLL_SECONDS = 0.05
_IDLE_SECONDS = 5.0
_DEFAULT_DRAIN_SECONDS = 25.0
# A process is killed only after its drain timeout.
STOP_MARGIN_SECONDS = 5.0
# The exit code of a process whose settings or database are wrong.
_MISCONFIGURED = 2


class ProcessState(StrEnum):
    STARTING = "starting"
    READY = "ready"
    PAUSING = "pausing"
    STOPPING = "stopping"


@dataclass(frozen=True, slots=True)
class Plan:
    """The commands to run, with their instance counts, stop timeouts and private environment variables."""

    commands: Mapping[str, tuple[str, ...]]
    counts: Mapping[str, int]
    stop_seconds: float
    # Per process name; added to the shared environment.
    variables: Mapping[str, Mapping[str, str]] = field(default_factory=dict, repr=False)

    def save(self, path: Path) -> None:
        text = {
            "commands": self.commands,
            "counts": self.counts,
            "stop_seconds": self.stop_seconds,
            "variables": self.variables,
        }
        # The variables hold passwords.
        write_whole(path, json.dumps(text, indent=1, default=dict) + "\n", mode=0o600)

    @classmethod
    def load(cls, path: Path) -> Plan:
        match read_json_object(path):
            case {
                "commands": dict(commands),
                "counts": dict(counts),
                "stop_seconds": float(stop_seconds),
                "variables": dict(variables),
            }:
                tuples = {name: tuple(command) for name, command in commands.items()}
                return cls(tuples, counts, stop_seconds, variables)
        raise ValueError(f"{path} holds no plan")

    def instances(self) -> dict[str, tuple[str, ...]]:
        """Return the command of each instance, named `payment.1`, `payment.2` and so on."""
        return {
            f"{name}.{number}": command
            for name, command in self.commands.items()
            for number in range(1, self.counts.get(name, 0) + 1)
        }


@dataclass(slots=True)
class _Instance:
    name: str
    command: tuple[str, ...]
    process: subprocess.Popen[bytes] | ForkedProcess | None = None
    # Whether the running fork server is to start it.
    awaits_fork: bool = False
    state: ProcessState = ProcessState.PAUSING
    started_at: float = 0.0
    start_due_at: float = 0.0
    kill_due_at: float = 0.0
    crashes_in_a_row: int = 0
    restarts: int = 0
    last_exit: int | None = None
    metrics_port: int | None = None
    was_ready: bool = False


@dataclass(frozen=True, slots=True)
class Folders:
    """Locations of the supervisor's state files and logs."""

    run: Path
    log: Path

    @property
    def plan(self) -> Path:
        return self.run / "plan.json"

    @property
    def state(self) -> Path:
        return self.run / "state.json"

    @property
    def record(self) -> Path:
        return self.run / "supervisor.pid.json"

    @property
    def supervisor_log(self) -> Path:
        return self.log / "supervisor.log"

    def instance_record(self, name: str) -> Path:
        return self.run / f"{name}.pid.json"

    def instance_ready(self, name: str) -> Path:
        return self.run / f"{name}.ready"

    def instance_port(self, name: str) -> Path:
        return self.run / f"{name}.ports.json"

    def instance_log(self, name: str) -> Path:
        return self.log / f"{name}.log"

    def stop_orphans(self) -> None:
        """Stop the child processes that a killed supervisor left running."""
        for path in self.run.glob("*.pid.json"):
            if path != self.record:
                stop_recorded(path, timeout_s=10)


@dataclass(slots=True)
class Supervisor:
    """Keeps the planned processes running, restarting any that exits, until it is stopped.

    Attributes:
        metrics_port: returns the port for an instance that is about to start; None leaves its setting alone.
        foreground: the processes share this one's output and end with it, and one that is misconfigured at
            start-up stops all.
    """

    folders: Folders
    plan: Plan
    metrics_port: Callable[[str], int | None]
    foreground: bool = False
    _exit_code: int = 0
    _instances: dict[str, _Instance] = field(default_factory=dict)
    _stopping: bool = False
    _plan_changed: bool = False
    _written: str = ""
    _fork_server: ForkServer | None = None

    def run(self) -> int:
        """Run until SIGTERM or SIGINT and until the last process has ended; return the exit code."""
        wakeup_read, wakeup_write = os.pipe()
        os.set_blocking(wakeup_write, False)
        os.set_blocking(wakeup_read, False)
        signal.set_wakeup_fd(wakeup_write, warn_on_full_buffer=False)
        for number in (signal.SIGTERM, signal.SIGINT):
            signal.signal(number, self._on_stop)
        if not self.foreground:
            signal.signal(signal.SIGHUP, self._on_plan_changed)
        elif signal.getsignal(signal.SIGHUP) is not signal.SIG_IGN:  # as under `nohup`
            signal.signal(signal.SIGHUP, self._on_stop)
        # The handler does nothing, but without one a child's exit would not wake the loop.
        signal.signal(signal.SIGCHLD, lambda _number, _frame: None)
        self.folders.stop_orphans()
        self._follow_plan()
        try:
            while True:
                self._turn()
                if self._stopping and not self._instances:
                    return self._exit_code
                select.select([wakeup_read], [], [], self._patience())
                while select.select([wakeup_read], [], [], 0)[0]:
                    os.read(wakeup_read, 4096)
        finally:
            # After an error such as a full disk, a process may have no record by which to find it later.
            for instance in self._instances.values():
                self._begin_stop(instance)
            self._close_fork_server()

    def _on_stop(self, _number: int, _frame: object) -> None:
        self._stopping = True

    def _on_plan_changed(self, _number: int, _frame: object) -> None:
        self._plan_changed = True

    def _turn(self) -> None:
        if self._plan_changed:
            self._plan_changed = False
            self.plan = Plan.load(self.folders.plan)
            self._follow_plan()
        if self._stopping:
            for instance in self._instances.values():
                self._begin_stop(instance)
        now = time.monotonic()
        for instance in list(self._instances.values()):
            self._maintain(instance, now)
        if not any(instance.awaits_fork for instance in self._instances.values()):
            self._close_fork_server()
        self._write_state()

    def _follow_plan(self) -> None:
        wanted = self.plan.instances()
        for name, instance in self._instances.items():
            if name not in wanted:
                self._begin_stop(instance)
        new = [_Instance(name, command) for name, command in wanted.items() if name not in self._instances]
        self._instances.update((instance.name, instance) for instance in new)
        forkable = [instance for instance in new if can_fork(instance.command, self._variables(instance))]
        if len(forkable) > 1 and self._fork_server is None:
            self._fork_server = ForkServer({instance.command[-1]: None for instance in forkable})
            for instance in forkable:
                instance.state = ProcessState.STARTING
                instance.awaits_fork = True

    def _close_fork_server(self) -> None:
        if self._fork_server is not None:
            self._fork_server.close()
            self._fork_server = None

    def _maintain(self, instance: _Instance, now: float) -> None:
        if instance.process is not None and (code := instance.process.poll()) is not None:
            self._note_end(instance, code, now)
        if instance.process is None:
            if instance.state is ProcessState.STOPPING:
                self._forget(instance)
            elif instance.awaits_fork and self._fork_server and self._fork_server.is_importing:
                return
            elif now >= instance.start_due_at:
                self._start(instance, now)
        elif instance.state is ProcessState.STOPPING:
            if now >= instance.kill_due_at:
                record = record_of(instance.process.pid)
                if record is not None:
                    log("process_killed", name=instance.name, stop_seconds=self.plan.stop_seconds)
                    kill_group(record)
        elif instance.state is ProcessState.STARTING and self.folders.instance_ready(instance.name).exists():
            instance.state = ProcessState.READY
            instance.was_ready = True
            log("process_ready", name=instance.name, seconds=round(now - instance.started_at, 2))

    def _variables(self, instance: _Instance) -> dict[str, str]:
        return {**os.environ, **self.plan.variables.get(instance.name.partition(".")[0], {})}

    def _environment(self, instance: _Instance, ready: Path) -> dict[str, str]:
        environment = self._variables(instance) | {READY_FILE_VARIABLE: str(ready)}
        instance.metrics_port = self.metrics_port(instance.name)
        if instance.metrics_port is not None:
            environment[METRICS_PORT_VARIABLE] = str(instance.metrics_port)
        return environment

    def _start(self, instance: _Instance, now: float) -> None:
        ready = self.folders.instance_ready(instance.name)
        ready.unlink(missing_ok=True)
        with (
            nullcontext() if self.foreground else self.folders.instance_log(instance.name).open("ab") as file
        ):
            output = None if file is None else file.fileno()
            instance.process = self._spawn(instance, self._environment(instance, ready), output)
        record = record_of(instance.process.pid)
        if record is not None:
            save_record(self.folders.instance_record(instance.name), record)
        instance.state = ProcessState.STARTING
        instance.started_at = now
        log("process_started", name=instance.name, pid=instance.process.pid)

    def _spawn(
        self, instance: _Instance, environment: Mapping[str, str], output: int | None
    ) -> subprocess.Popen[bytes] | ForkedProcess:
        server = self._fork_server if instance.awaits_fork else None
        instance.awaits_fork = False
        if server is not None:
            try:
                outputs = () if output is None else (output, output)
                return server.fork(
                    instance.command[-1:], environment, outputs=outputs, ends_with_parent=self.foreground
                )
            except OSError as error:
                # If one module cannot be imported, the others must still run.
                log("fork_failed", name=instance.name, problem=str(error))
                self._close_fork_server()
        return subprocess.Popen(  # noqa: S603 - our own command, no shell is involved
            instance.command,
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            env=environment,
            # Ctrl-C must reach only the supervisor, which then stops each process once.
            start_new_session=True,
            preexec_fn=end_with_parent if self.foreground else None,  # noqa: PLW1509 - it has no threads
        )

    def _note_end(self, instance: _Instance, code: int, now: float) -> None:
        instance.process = None
        instance.last_exit = code
        self.folders.instance_record(instance.name).unlink(missing_ok=True)
        self.folders.instance_ready(instance.name).unlink(missing_ok=True)
        log("process_ended", name=instance.name, exit_code=code, state=instance.state)
        if instance.state is ProcessState.STOPPING:
            return
        if self.foreground and code == _MISCONFIGURED and not instance.was_ready:
            log("start_failed", name=instance.name)
            self._stopping = True
            self._exit_code = code
            for other in self._instances.values():
                self._begin_stop(other)
            return
        settled = now - instance.started_at >= _SETTLED_SECONDS
        instance.crashes_in_a_row = 1 if settled else instance.crashes_in_a_row + 1
        instance.restarts += 1
        instance.state = ProcessState.PAUSING
        instance.start_due_at = now + pause_seconds(instance.crashes_in_a_row)

    def _begin_stop(self, instance: _Instance) -> None:
        if instance.state is ProcessState.STOPPING:
            return
        instance.state = ProcessState.STOPPING
        instance.kill_due_at = time.monotonic() + self.plan.stop_seconds
        if instance.process is not None:
            instance.process.terminate()

    def _forget(self, instance: _Instance) -> None:
        del self._instances[instance.name]
        self.folders.instance_port(instance.name).unlink(missing_ok=True)
        # Requested again while it was stopping: the plan may have changed twice.
        if not self._stopping and instance.name in self.plan.instances():
            self._follow_plan()

    def _patience(self) -> float:
        now = time.monotonic()
        waits = [_IDLE_SECONDS]
        for instance in self._instances.values():
            if instance.state is ProcessState.STARTING:
                waits.append(_READY_POLL_SECONDS)
            elif instance.state is ProcessState.PAUSING:
                waits.append(max(0.0, instance.start_due_at - now))
            elif instance.state is ProcessState.STOPPING:
                waits.append(max(0.0, instance.kill_due_at - now) if instance.process else 0.0)
        return min(waits)

    def _write_state(self) -> None:
        state = {
            instance.name: {
                "state": instance.state,
                "pid": instance.process.pid if instance.process is not None else None,
                "restarts": instance.restarts,
                "crashes_in_a_row": instance.crashes_in_a_row,
                "last_exit": instance.last_exit,
                "metrics_port": instance.metrics_port,
            }
            for instance in self._instances.values()
        }
        text = json.dumps({"supervisor": os.getpid(), "processes": state}, indent=1) + "\n"
        if text == self._written:
            return
        try:
            write_whole(self.folders.state, text)
        except OSError as error:
            # Tried again at the next turn.
            log("state_not_written", problem=error.strerror)
        else:
            self._written = text


def stop_seconds(environment: Mapping[str, str]) -> float:
    """Return how long a process with this environment may take to stop before it is killed."""
    try:
        drain = float(environment.get("HOLDFAST_DRAIN_SECONDS", _DEFAULT_DRAIN_SECONDS))
    except ValueError:
        drain = _DEFAULT_DRAIN_SECONDS
    return drain + STOP_MARGIN_SECONDS


def pause_seconds(crashes_in_a_row: int) -> float:
    """Return the backoff before restarting a process that has crashed this many times in a row."""
    doublings = min(crashes_in_a_row - 1, 16)
    return float(min(_FIRST_PAUSE_SECONDS * 2**doublings, _LONGEST_PAUSE_SECONDS))


def log(event: str, **facts: object) -> None:
    """Write one JSON line to standard output."""
    moment = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
    # A full disk must not stop the supervisor, so log errors are ignored.
    with suppress(OSError):
        sys.stdout.write(json.dumps({"time": moment, "event": event, **facts}) + "\n")
        sys.stdout.flush()
