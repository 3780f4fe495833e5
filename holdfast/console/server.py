"""The console's process: listens, reports its health, and ends expired sessions."""

import threading
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

import structlog

from holdfast.console.app import create_app
from holdfast.console.config import listener_of, load_console_settings, read_exposure
from holdfast.console.web import Console
from holdfast.web_server import listening, serve_until_stopped
from infra.runner import Runner, run_process

log = structlog.get_logger(__name__)

_SWEEP_SECONDS: Final = 5.0
_MAX_CONNECTIONS: Final = 500


@contextmanager
def serving(console: Console) -> Iterator[tuple[str, threading.Thread]]:
    """
    Serve in a thread until the block ends; yield the address to open, and the thread.

    Raises:
        OSError: the port is taken, or the certificate or its key cannot be loaded.
    """
    settings = console.settings
    try:
        with listening(
            create_app(console),
            listener_of(settings),
            drain_seconds=settings.drain_seconds,
            limit_concurrency=_MAX_CONNECTIONS,
        ) as served:
            yield served
    finally:
        console.sessions.end_all()


def main() -> int:
    """Serve until SIGTERM or SIGINT; the exit code is 2 for a wrong configuration."""
    return run_process("console", _run)


def _run(runner: Runner) -> None:
    settings = load_console_settings()
    console = Console(settings, read_exposure(settings))
    runner.configure(settings)
    runner.serve_health(settings)

    def end_expired(stopping: threading.Event) -> None:
        while not stopping.wait(_SWEEP_SECONDS):
            console.sessions.end_expired()

    runner.start("sessions", end_expired)
    serve_until_stopped(
        runner,
        listener_of(settings),
        serving(console),
        lambda url: log.info("console_listening", url=str(settings.console_url or url)),
    )
