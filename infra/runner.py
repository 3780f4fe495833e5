"""
Runs every long-running process: its logs, health port, signals, threads and exit code.

While a process starts, nothing is in flight, and SIGTERM or SIGINT ends it at once. After
`Runner.drain_on_signal` they set `stopping`, and the process drains.
"""

import os
import signal
import threading
import time
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

import structlog
from sqlalchemy import Engine

from infra.observability.health import Check, Observer, serve_health
from infra.observability.log_lines import write_exit_message
from infra.observability.logs import configure_logs
from infra.postgres.engine import create_database_engine
from infra.postgres.polling import poll
from infra.postgres.revisions import check_schema
from infra.settings import Settings, SettingsError
from infra.startup import WrongDeployment
from infra.stop_signals import exiting_if_stopped, on_stop_signal

log = structlog.get_logger(__name__)

Loop = Callable[[threading.Event], None]
"""Runs until the event is set; an exception ends the process."""

# A hung worker holds up every release, and not every service manager probes `/livez`.
HUNG_SECONDS = 30.0
_WATCH_SECONDS = 0.5
# After a failed process has drained: a hung thread must not keep the interpreter from exiting.
_EXIT_SECONDS = 10.0


class Runner:
    """The life cycle of one process. What is added to `resources` is closed after the drain."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.stopping = threading.Event()
        self.resources = ExitStack()
        self.drain_seconds = 1.0
        self.failure: str | None = None
        self.exclusion: str | None = None
        self._schema: Observer | None = None
        self._is_ready = False
        self._threads: list[threading.Thread] = []
        self._on_stop: Callable[[], object] = lambda: None

    def configure(self, settings: Settings) -> None:
        """Set up the logs and the time to drain."""
        configure_logs(format_=settings.log_format, process=self.name, sample_lines=settings.log_sample_lines)
        self.drain_seconds = settings.drain_seconds

    def open_database(self, settings: Settings) -> Engine:
        """Return a pool that is closed at the end; nothing connects before it is used."""
        engine = create_database_engine(settings, application_name=f"holdfast-{self.name}")
        self.resources.callback(engine.dispose)
        self.watch_schema(engine)
        return engine

    def watch_schema(self, engine: Engine) -> None:
        """Drain and exit with code 2 once the database is finalized by a newer release, or is too old."""

        def check() -> str | None:
            found = poll(engine, check_schema)
            # Any other problem may pass, and exit code 2 would prevent a restart.
            if found.lasting_problem is not None:
                self.exclusion = found.lasting_problem
                self._stop()
            return found.problem

        # Not one of `start`'s threads: the drain must not wait for a database that hangs.
        self._schema = Observer("the database", check)
        self._schema.start(self.stopping)

    def schema_problem(self) -> str | None:
        """Return the last result of `watch_schema`, for a readiness check. Never blocks."""
        return None if self._schema is None else self._schema.problem

    def serve_health(
        self,
        settings: Settings,
        *,
        live: Check = lambda: None,
        ready: Check = lambda: None,
        always: bool = False,
    ) -> int:
        """
        Serve health checks and metrics if a port is set, or with `always` on any; return the port.

        Call it before waiting for a server, so that probes get an answer meanwhile.

        Raises:
            WrongDeployment: the port is taken.
        """
        address = settings.metrics_address
        port = settings.metrics_port
        if not (port or always):
            return 0
        try:
            server = serve_health(
                address, port, live=lambda: self.failure or live(), ready=lambda: ready() or self._unready()
            )
        except OSError as error:
            remedy = "give each process on a host its own HOLDFAST_METRICS_PORT"
            log.critical("cannot_listen", address=address, port=port, problem=error.strerror, remedy=remedy)
            raise WrongDeployment(
                f"cannot listen on {address}:{port} ({error.strerror}): {remedy}"
            ) from error
        return server.server_address[1]

    def _unready(self) -> str | None:
        if self.stopping.is_set():
            return "the process is stopping"
        return None if self._is_ready else "the process is starting; its log shows what it waits for"

    def drain_on_signal(self, on_stop: Callable[[], object] = lambda: None) -> None:
        """Drain on a stop signal from now on. `on_stop` must be safe from any thread, and more than once."""

        def stop(number: int) -> None:
            log.info("worker_stopping", signal=signal.Signals(number).name, drain_seconds=self.drain_seconds)
            self._stop()

        self._on_stop = on_stop
        on_stop_signal(stop)
        if self.exclusion is not None:
            # It was excluded while it started.
            self._stop()

    def start(self, name: str, loop: Loop, *, failure_event: str = "thread_died") -> None:
        """Run a loop in a thread that the drain waits for."""

        def run() -> None:
            try:
                loop(self.stopping)
            except Exception:
                # A process that has lost a thread would look healthy without working.
                log.critical(failure_event, thread=name, exc_info=True)
                self.fail(f"the thread {name} has died")

        thread = threading.Thread(target=run, name=name, daemon=True)
        thread.start()
        self._threads.append(thread)

    def announce_ready(self) -> None:
        """Let `/readyz` succeed, and touch HOLDFAST_READY_FILE, for which a launcher waits."""
        self._is_ready = True
        if path := os.environ.get("HOLDFAST_READY_FILE"):
            Path(path).touch()

    def wait(self, *, live: Check = lambda: None, fatal: Check = lambda: None) -> None:
        """Block until the process stops. It fails if `fatal` reports a problem, or `live` keeps doing so."""
        live_at = time.monotonic()
        while not self.stopping.wait(_WATCH_SECONDS):
            if (problem := live()) is None:
                live_at = time.monotonic()
            elif time.monotonic() - live_at > HUNG_SECONDS:
                self.fail(problem)
            if (problem := fatal()) is not None:
                self.fail(problem)

    def fail(self, because: str) -> None:
        """Drain and exit with code 1, so that the process is restarted. Safe from any thread."""
        self.failure = self.failure or because
        self._stop()

    def _stop(self) -> None:
        self.stopping.set()
        self._on_stop()

    def drain(self) -> None:
        """Stop the threads, and wait up to `drain_seconds` for them."""
        self._stop()
        threads = self._threads
        self._threads = []
        deadline = time.monotonic() + self.drain_seconds
        for thread in threads:
            thread.join(deadline - time.monotonic())
        if stuck := [thread.name for thread in threads if thread.is_alive()]:
            log.warning("worker_drain_incomplete", threads=stuck, seconds=self.drain_seconds)


@exiting_if_stopped()
def run_process(name: str, main: Callable[[Runner], None]) -> int:
    """Run a process in the main thread; return 0 if it was stopped, 1 if a restart may help, or else 2."""
    runner = Runner(name)
    try:
        with runner.resources:
            try:
                main(runner)
            finally:
                runner.drain()
    except SettingsError as error:
        write_exit_message(f"holdfast {name}: {error}")
        return 2
    except WrongDeployment as error:
        log.critical("wrong_deployment", problem=str(error))
        return 2
    if runner.exclusion is not None:
        log.critical("wrong_deployment", problem=runner.exclusion)
        return _exit_soon(2)
    if runner.failure is not None:
        log.critical("worker_ended", because=runner.failure)
        return _exit_soon(1)
    log.info("worker_stopped")
    return 0


def _exit_soon(exit_code: int) -> int:
    last_resort = threading.Timer(_EXIT_SECONDS, os._exit, [exit_code])
    last_resort.daemon = True
    last_resort.start()
    return exit_code
