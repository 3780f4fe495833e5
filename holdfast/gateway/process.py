"""A web process that publishes inbound events: checks its deployment, listens, and reports its health."""

import base64
import gc
import resource
import secrets
import threading
from collections.abc import Callable
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from typing import Final

import structlog
from sqlalchemy import Engine
from starlette.types import ASGIApp

from holdfast.gateway.connections import BoundedProtocol
from holdfast.web_server import Listener, listening
from infra.observability.health import Check, Observer, first_problem, serve_health
from infra.observability.log_lines import write_exit_message
from infra.observability.logs import configure_logs
from infra.postgres.engine import OVERFLOW_SESSIONS, create_database_engine, create_lookup_engine
from infra.postgres.polling import poll
from infra.postgres.revisions import schema_problem
from infra.rabbitmq.amqp import parse_broker_url
from infra.rabbitmq.publisher import Publisher
from infra.settings import ENCRYPTION_KEY_BYTES, Settings, SettingsError, load_settings, variable_of
from infra.stop_signals import exiting_if_stopped, on_stop_signal
from workers.runtime.database_watch import overdue
from workers.runtime.process import WrongDeployment, announce_ready_file, await_deployment

log = structlog.get_logger(__name__)

_LOOK_SECONDS: Final = 0.5
# Beside connections: those being accepted, database sessions, logs.
_OTHER_FILES: Final = 3_000


@dataclass(frozen=True, slots=True)
class Resources:
    """What an application gets from its process. What it adds to `running` is closed at the end."""

    engine: Engine
    lookups: Engine
    publisher: Publisher
    stopping: threading.Event
    running: ExitStack


@dataclass(frozen=True, slots=True)
class Service:
    """Where a process listens, and its application, which is created once the deployment is checked."""

    listener: Listener
    create_app: Callable[[Resources], ASGIApp]
    log_listening: Callable[[str], object]


def load_keyless_settings() -> Settings:
    """Read the settings with a placeholder for the encryption key, which these processes must not have."""
    return load_settings(encryption_key=base64.b64encode(secrets.token_bytes(ENCRYPTION_KEY_BYTES)).decode())


@exiting_if_stopped()
def run(name: str, configure: Callable[[Settings], Service]) -> int:
    """Serve until SIGTERM or SIGINT; the exit code is 2 for a wrong configuration."""
    stopping = threading.Event()
    try:
        settings = load_keyless_settings()
        parse_broker_url(str(settings.broker_url))
        service = configure(settings)
    except SettingsError as error:
        write_exit_message(f"holdfast {name}: {error}")
        return 2
    configure_logs(format_=settings.log_format, process=name, sample_lines=settings.log_sample_lines)
    try:
        with ExitStack() as running:
            _serve(running, settings, service, stopping)
    except WrongDeployment as error:
        log.critical("wrong_deployment", problem=str(error))
        return 2
    except OSError as error:
        write_exit_message(
            f"holdfast {name}: cannot serve at {service.listener.address}:{service.listener.port}: {error}."
            f" Check {variable_of(name)}_PORT, HOLDFAST_METRICS_PORT and the TLS files."
        )
        return 2
    log.info("worker_stopped")
    return 0 if stopping.is_set() else 1


def _serve(running: ExitStack, settings: Settings, service: Service, stopping: threading.Event) -> None:
    name = service.listener.name
    engine = open_engine(running, settings, name)
    lookups = create_lookup_engine(settings, application_name=f"holdfast-{name}")
    running.callback(lookups.dispose)
    publisher = Publisher(str(settings.broker_url), name=f"holdfast-{name}")
    running.callback(publisher.close)
    publisher.connect()
    database = Observer("the database", lambda: poll(engine, schema_problem))
    database.start(stopping)
    needs: list[Check] = [lambda: database.problem, lambda: _broker_problem(publisher)]
    is_serving = threading.Event()
    if settings.metrics_port:
        checks = [*needs, lambda: None if is_serving.is_set() else "the web server is not listening"]
        health = serve_health(
            settings.metrics_address, settings.metrics_port, live=overdue, ready=lambda: first_problem(checks)
        )
        running.callback(health.shutdown)
    await_deployment(engine, settings, stopping, process=name, has_key=False)
    _allow_open_files(BoundedProtocol.MAX_CONNECTIONS + _OTHER_FILES)
    app = service.create_app(Resources(engine, lookups, publisher, stopping, running))
    on_stop_signal(lambda _number: stopping.set())
    url, thread = running.enter_context(
        listening(
            app,
            service.listener,
            drain_seconds=settings.drain_seconds,
            share_port=True,
            http=BoundedProtocol,
        )
    )
    gc.freeze()
    service.log_listening(url)
    is_serving.set()
    announce_ready_file()
    while thread.is_alive() and not stopping.is_set():
        stopping.wait(_LOOK_SECONDS)
    is_serving.clear()
    log.info("worker_stopping", drain_seconds=settings.drain_seconds)


def open_engine(running: ExitStack, settings: Settings, name: str) -> Engine:
    # The session for lookups counts towards the process's limit.
    engine = create_database_engine(
        settings, application_name=f"holdfast-{name}", overflow=OVERFLOW_SESSIONS - 1
    )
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
