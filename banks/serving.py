"""A bank's connector as a process: its HTTP interface and its background threads."""

from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import structlog
import uvicorn
from starlette.applications import Starlette

from banks.startup_errors import CannotStart
from infra.runner import Loop, Runner
from infra.server_certificate import BadCertificate, context_factory

log = structlog.get_logger(__name__)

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

    @contextmanager
    def capture_signals(self) -> Iterator[None]:
        """Leave signals to the runner."""
        yield


def serve(
    runner: Runner, address: Address, app: Starlette, loops: Mapping[str, Loop], *, wake: Callable[[], None]
) -> None:
    """
    Serve and run the loops until the process stops; `wake` then interrupts the loops that only wait.

    Raises:
        CannotStart: the address is taken, or the certificate is unusable.
    """

    def on_ready() -> None:
        for name, loop in loops.items():
            runner.start(name, loop, failure_event="bank_thread_died")
        log.info("bank_ready", port=address.port)
        runner.announce_ready()

    server = _Server(_configure(address, app), on_ready)
    runner.drain_on_signal(on_stop=lambda: setattr(server, "should_exit", True))
    try:
        server.run()
    except SystemExit as error:
        # Uvicorn exits this way when it cannot listen.
        raise CannotStart(f"can't listen on {address.host}:{address.port}") from error
    wake()
    runner.drain()
    log.info("bank_stopped", failed=runner.failure is not None)


def _configure(address: Address, app: Starlette) -> uvicorn.Config:
    try:
        tls = context_factory("bank", address.certificate, address.certificate_key)
    except BadCertificate as error:
        raise CannotStart(f"interface.certificate: {error}") from None
    return uvicorn.Config(
        app,
        host=address.host,
        port=address.port,
        ssl_context_factory=tls,
        log_config=None,
        access_log=False,
        lifespan="off",
        timeout_keep_alive=_KEEP_IDLE_SECONDS,
        timeout_graceful_shutdown=_DRAIN_SECONDS,
    )
