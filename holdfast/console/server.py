"""The console's process: listens, reports its health, and ends expired sessions."""

import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from typing import Final

import structlog

from holdfast.console.app import create_app
from holdfast.console.config import listener_of, load_console_settings, read_exposure
from holdfast.console.web import Console
from holdfast.web_server import listening
from infra.observability.health import serve_health
from infra.observability.log_lines import write_exit_message
from infra.observability.logs import configure_logs
from infra.settings import Settings, SettingsError
from infra.stop_signals import on_stop_signal
from workers.runtime.process import announce_ready_file

log = structlog.get_logger(__name__)

_NAME: Final = "console"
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
    try:
        settings = load_console_settings()
        console = Console(settings, read_exposure(settings))
    except SettingsError as error:
        write_exit_message(f"holdfast {_NAME}: {error}")
        return 2
    configure_logs(format_=settings.log_format, process=_NAME, sample_lines=settings.log_sample_lines)
    stopping = threading.Event()
    on_stop_signal(lambda _number: stopping.set())
    with ExitStack() as running:
        try:
            url, thread = running.enter_context(serving(console))
            _serve_health(running, settings, thread)
        except OSError as error:
            write_exit_message(
                f"holdfast {_NAME}: cannot serve at {settings.console_address}:{settings.console_port}:"
                f" {error}. Check HOLDFAST_CONSOLE_PORT, HOLDFAST_METRICS_PORT and the TLS files."
            )
            return 2
        log.info("console_listening", url=str(settings.console_url or url))
        announce_ready_file()
        while thread.is_alive() and not stopping.wait(_SWEEP_SECONDS):
            console.sessions.end_expired()
    log.info("worker_stopped")
    return 0 if stopping.is_set() else 1


def _serve_health(running: ExitStack, settings: Settings, thread: threading.Thread) -> None:
    def problem() -> str | None:
        return None if thread.is_alive() else "the web server has stopped"

    if settings.metrics_port:
        health = serve_health(settings.metrics_address, settings.metrics_port, live=problem, ready=problem)
        running.callback(health.shutdown)
