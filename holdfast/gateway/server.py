"""The `api` process: checks its deployment, listens, and reports its health."""

import base64
import gc
import resource
import secrets
import threading
from collections.abc import Sequence
from contextlib import ExitStack, suppress
from typing import Final

import structlog
from sqlalchemy import Engine

from holdfast.gateway.app import create_app
from holdfast.gateway.connections import BoundedProtocol
from holdfast.gateway.endpoints import Gateway
from holdfast.web_server import Listener, Network, listening, read_proxies
from infra.observability.health import Check, Observer, first_problem, serve_health
from infra.observability.log_lines import write_exit_message
from infra.observability.logs import configure_logs
from infra.postgres.engine import create_database_engine
from infra.postgres.polling import poll
from infra.postgres.revisions import schema_problem
from infra.rabbitmq.amqp import parse_broker_url
from infra.rabbitmq.publisher import Publisher
from infra.settings import ENCRYPTION_KEY_BYTES, Settings, SettingsError, load_settings
from infra.stop_signals import exiting_if_stopped, on_stop_signal
from workers.query.snapshots import Snapshots
from workers.runtime.database_watch import overdue
from workers.runtime.process import WrongDeployment, announce_ready_file, await_deployment

log = structlog.get_logger(__name__)

_NAME: Final = "api"
_LOOK_SECONDS: Final = 0.1
# Beside connections: those being accepted, database sessions, logs.
_OTHER_FILES: Final = 3_000


def load_api_settings() -> Settings:
    """Read the settings with a placeholder for the encryption key, which this process must not have."""
    return load_settings(encryption_key=base64.b64encode(secrets.token_bytes(ENCRYPTION_KEY_BYTES)).decode())


def listener_of(settings: Settings) -> Listener:
    return Listener(
        _NAME, settings.api_address, settings.api_port, settings.api_tls_certificate, settings.api_tls_key
    )


@exiting_if_stopped()
def main() -> int:
    """Serve until SIGTERM or SIGINT; the exit code is 2 for a wrong configuration."""
    stopping = threading.Event()
    try:
        settings = load_api_settings()
        parse_broker_url(str(settings.broker_url))
        proxies = read_proxies(listener_of(settings), settings.api_proxies)
    except SettingsError as error:
        write_exit_message(f"holdfast {_NAME}: {error}")
        return 2
    configure_logs(format_=settings.log_format, process=_NAME, sample_lines=settings.log_sample_lines)
    try:
        with ExitStack() as running:
            _serve(running, settings, proxies, stopping)
    except WrongDeployment as error:
        log.critical("wrong_deployment", problem=str(error))
        return 2
    except OSError as error:
        write_exit_message(
            f"holdfast {_NAME}: cannot serve at {settings.api_address}:{settings.api_port}: {error}. Check"
            " HOLDFAST_API_PORT, HOLDFAST_METRICS_PORT and the TLS files."
        )
        return 2
    log.info("worker_stopped")
    return 0 if stopping.is_set() else 1


def _serve(
    running: ExitStack, settings: Settings, proxies: Sequence[Network], stopping: threading.Event
) -> None:
    engine = reading = _open_engine(running, settings)
    if settings.query_database_url is not None:
        reading = _open_engine(
            running, settings.model_copy(update={"database_url": settings.query_database_url})
        )
    publisher = Publisher(str(settings.broker_url), name=f"holdfast-{_NAME}")
    running.callback(publisher.close)
    publisher.connect()
    database = Observer("the database", lambda: poll(engine, schema_problem))
    database.start(stopping)
    needs: list[Check] = [lambda: database.problem, lambda: _broker_problem(publisher)]
    is_serving = threading.Event()
    if settings.metrics_port:
        checks = [*needs, lambda: None if is_serving.is_set() else "the API is not listening"]
        health = serve_health(
            settings.metrics_address, settings.metrics_port, live=overdue, ready=lambda: first_problem(checks)
        )
        running.callback(health.shutdown)
    await_deployment(engine, settings, stopping, process=_NAME, has_key=False)
    snapshots = Snapshots(engine, reading, max_age_seconds=settings.query_max_age_seconds)
    threading.Thread(target=snapshots.watch, args=(stopping,), name="primary", daemon=True).start()
    _allow_open_files(BoundedProtocol.MAX_CONNECTIONS + _OTHER_FILES)
    app = create_app(Gateway(settings, engine, publisher, snapshots), proxies)
    on_stop_signal(lambda _number: stopping.set())
    url, thread = running.enter_context(
        listening(
            app,
            listener_of(settings),
            drain_seconds=settings.drain_seconds,
            share_port=True,
            http=BoundedProtocol,
        )
    )
    gc.freeze()
    log.info("api_listening", url=url)
    is_serving.set()
    announce_ready_file()
    while thread.is_alive() and not stopping.is_set():
        stopping.wait(_LOOK_SECONDS)
    is_serving.clear()
    log.info("worker_stopping", drain_seconds=settings.drain_seconds)


def _open_engine(running: ExitStack, settings: Settings) -> Engine:
    engine = create_database_engine(settings, application_name=f"holdfast-{_NAME}")
    running.callback(engine.dispose)
    return engine


def _broker_problem(publisher: Publisher) -> str | None:
    if publisher.blocked_because is not None:
        return f"the broker blocks publishers: {publisher.blocked_because}"
    return None if publisher.connected else "the broker can't be reached"


def _allow_open_files(count: int) -> None:
    """Raise the limit on open files, which is often 1,024, as far as needed and allowed."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    wanted = count if hard == resource.RLIM_INFINITY else min(count, hard)
    if soft != resource.RLIM_INFINITY and soft < wanted:
        with suppress(ValueError, OSError):
            resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, hard))
