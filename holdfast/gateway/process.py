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

from sqlalchemy import Engine
from starlette.types import ASGIApp

from holdfast.gateway.connections import BoundedProtocol
from holdfast.web_server import Listener, listening, serve_until_stopped
from infra.postgres.engine import OVERFLOW_SESSIONS, create_database_engine, create_lookup_engine
from infra.rabbitmq.amqp import parse_broker_url
from infra.rabbitmq.publisher import Publisher
from infra.runner import Runner, run_process
from infra.settings import ENCRYPTION_KEY_BYTES, Settings, load_settings
from workers.runtime.database_watch import overdue
from workers.runtime.process import await_deployment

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


def run(name: str, configure: Callable[[Settings], Service]) -> int:
    """Serve until SIGTERM or SIGINT; the exit code is 2 for a wrong configuration."""
    return run_process(name, lambda runner: _serve(runner, configure))


def _serve(runner: Runner, configure: Callable[[Settings], Service]) -> None:
    name = runner.name
    running = runner.resources
    stopping = runner.stopping
    settings = load_keyless_settings()
    parse_broker_url(str(settings.broker_url))
    service = configure(settings)
    runner.configure(settings)
    engine = open_engine(running, settings, name)
    runner.watch_schema(engine)
    lookups = create_lookup_engine(settings, application_name=f"holdfast-{name}")
    running.callback(lookups.dispose)
    publisher = Publisher(str(settings.broker_url), name=f"holdfast-{name}")
    running.callback(publisher.close)
    publisher.connect()
    runner.serve_health(
        settings, live=overdue, ready=lambda: runner.schema_problem() or _broker_problem(publisher)
    )
    await_deployment(engine, settings, process=name, has_key=False)
    _allow_open_files(BoundedProtocol.MAX_CONNECTIONS + _OTHER_FILES)
    app = service.create_app(
        Resources(engine=engine, lookups=lookups, publisher=publisher, stopping=stopping, running=running)
    )
    server = listening(
        app, service.listener, drain_seconds=settings.drain_seconds, share_port=True, http=BoundedProtocol
    )
    gc.freeze()
    serve_until_stopped(runner, service.listener, server, service.log_listening)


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
