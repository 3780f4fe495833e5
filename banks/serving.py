"""A bank's connector as a process: its HTTP interface and its background threads."""

import signal
import threading
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from pathlib import Path

import structlog
import uvicorn
from starlette.applications import Starlette

from banks.startup_errors import CannotStart
from infra.server_certificate import BadCertificate, context_factory

log = structlog.get_logger(__name__)

Loop = Callable[[threading.Event], None]
"""Runs until the event is set; an exception ends the process."""

# Longer than clients keep an idle connection, so that they are the ones who close it.
_KEEP_IDLE_SECONDS = 120
# Short, so that requests that a simulated bank deliberately leaves unanswered do not delay shutdown.
_DRAIN_SECONDS = 1


@dataclass(frozen=True, slots=True)
class Address:
    """Where a connector listens, and with what certificate, if any."""

    host: str
    port: int
    certificate: Path | None = None
    certificate_key: Path | None = None


class _Server(uvicorn.Server):
    """Calls `on_ready` once it is listening; a failure to listen is reported before that."""

    def __init__(self, config: uvicorn.Config, on_ready: Callable[[], None]) -> None:
        super().__init__(config)
        self._on_ready = on_ready

    async def startup(self, sockets: list[object] | None = None) -> None:  # type: ignore[override] # sockets go through as they come
        await super().startup(sockets=sockets)  # type: ignore[arg-type]
        if self.started:
            self._on_ready()


class Service:
    """Runs a connector's HTTP server and threads until SIGTERM, SIGINT or the failure of a thread."""

    def __init__(self, address: Address, ready_file: Path | None) -> None:
        self._address = address
        self._ready_file = ready_file
        self._server: _Server | None = None
        self.stopping = threading.Event()
        self.failed = threading.Event()

    def fail(self) -> None:
        """Shut down with a failure exit code."""
        self.failed.set()
        if self._server is not None:
            self._server.should_exit = True

    def run(self, app: Starlette, loops: Mapping[str, Loop], *, on_stop: Callable[[], None]) -> int:
        """
        Serve until told to stop; return the exit code.

        Raises:
            CannotStart: the address is taken, or the certificate is unusable.
        """
        self._server = server = self._build_server(app)
        threads = [
            threading.Thread(target=self._guard, args=(run,), name=name, daemon=True)
            for name, run in loops.items()
        ]
        for thread in threads:
            thread.start()
        # For a signal before Uvicorn has its handlers, and for the one that it re-raises at the end.
        for number in (signal.SIGTERM, signal.SIGINT):
            signal.signal(number, lambda *_: setattr(server, "should_exit", True))
        try:
            server.run()
        except SystemExit as error:
            # Uvicorn exits this way when it cannot listen.
            raise CannotStart(f"can't listen on {self._address.host}:{self._address.port}") from error
        finally:
            self.stopping.set()
            on_stop()
            for thread in threads:
                thread.join(timeout=_DRAIN_SECONDS)
        log.info("bank_stopped", failed=self.failed.is_set())
        return 1 if self.failed.is_set() else 0

    def _guard(self, run: Loop) -> None:
        try:
            run(self.stopping)
        except Exception:
            # A connector that has lost a thread would look healthy without working.
            log.critical("bank_thread_died", thread=threading.current_thread().name, exc_info=True)
            self.fail()

    def _on_ready(self) -> None:
        log.info("bank_ready", port=self._address.port)
        if self._ready_file is not None:
            self._ready_file.touch()

    def _build_server(self, app: Starlette) -> _Server:
        address = self._address
        try:
            tls = context_factory("bank", address.certificate, address.certificate_key)
        except BadCertificate as error:
            raise CannotStart(f"interface.certificate: {error}") from None
        return _Server(
            uvicorn.Config(
                app,
                host=address.host,
                port=address.port,
                ssl_context_factory=tls,
                log_config=None,
                access_log=False,
                lifespan="off",
                timeout_keep_alive=_KEEP_IDLE_SECONDS,
                timeout_graceful_shutdown=_DRAIN_SECONDS,
            ),
            self._on_ready,
        )
