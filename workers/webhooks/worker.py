"""`python -m workers.webhooks.worker`: delivers shops' events to their HTTP endpoints."""

import resource
import sys
import threading
from collections.abc import Callable
from contextlib import suppress
from typing import Final

import structlog
from sqlalchemy import Engine

from infra.keys.vault import open_vault
from infra.observability.health import serve_health
from infra.observability.log_lines import write_exit_message
from infra.observability.logs import configure_logs
from infra.postgres.engine import create_database_engine
from infra.postgres.prepared_statements import keep_prepared_statements
from infra.rabbitmq.amqp import parse_broker_url
from infra.settings import Environment, Settings, SettingsError, load_settings
from infra.stop_signals import on_stop_signal
from workers.runtime.database_watch import overdue
from workers.runtime.process import WrongDeployment, announce_ready_file, await_deployment
from workers.webhooks.intake import Intake
from workers.webhooks.sender import Sender

log = structlog.get_logger(__name__)

_NAME: Final = "webhooks"
_READY_POLL_SECONDS: Final = 0.1
_WATCH_SECONDS: Final = 0.5


def main() -> int:
    """Deliver events until SIGTERM or SIGINT; return the exit code."""
    try:
        settings = load_settings()
        parse_broker_url(str(settings.broker_url))
    except SettingsError as error:
        write_exit_message(f"holdfast {_NAME}: {error}")
        return 2
    configure_logs(format_=settings.log_format, process=_NAME, sample_lines=settings.log_sample_lines)
    stopping = threading.Event()
    on_stop_signal(lambda _number: stopping.set())
    # Endpoints that hang keep their sockets, and must not use up those of other shops.
    with suppress(ValueError, OSError):
        resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    engine = create_database_engine(settings, application_name=f"holdfast-{_NAME}")
    keep_prepared_statements(engine)
    try:
        return _run(engine, settings, stopping)
    except WrongDeployment as error:
        log.critical("wrong_deployment", problem=str(error))
        return 2
    finally:
        engine.dispose()


def _run(engine: Engine, settings: Settings, stopping: threading.Event) -> int:
    is_production = settings.environment is Environment.PRODUCTION
    sender = Sender(engine, open_vault(settings), stopping, is_production=is_production)
    intake = Intake(engine, str(settings.broker_url), sender.wake)

    def problem() -> str | None:
        return sender.problem or intake.problem

    if settings.metrics_port:
        try:
            serve_health(settings.metrics_address, settings.metrics_port, live=overdue, ready=problem)
        except OSError as error:
            log.critical("cannot_listen", port=settings.metrics_port, problem=error.strerror)
            return 2
    await_deployment(engine, settings, stopping, process=_NAME)
    failed = threading.Event()
    threads = [_start(sender.run, failed), _start(lambda: intake.run(stopping), failed)]
    is_announced = False
    while not (stopping.wait(_WATCH_SECONDS if is_announced else _READY_POLL_SECONDS) or failed.is_set()):
        if not is_announced and problem() is None:
            is_announced = True
            announce_ready_file()
            log.info("worker_ready")
    stopping.set()
    for thread in threads:
        thread.join(settings.drain_seconds * 2 / 3)
    log.info("worker_stopped")
    return int(failed.is_set())


def _start(work: Callable[[], None], failed: threading.Event) -> threading.Thread:
    def run() -> None:
        try:
            work()
        except Exception:
            log.exception("webhook_thread_failed")
            failed.set()

    thread = threading.Thread(target=run, daemon=True)
    thread.start()
    return thread


if __name__ == "__main__":
    sys.exit(main())
