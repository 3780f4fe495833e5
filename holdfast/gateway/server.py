"""The `api` process."""

import threading
from typing import Final

import structlog
from starlette.types import ASGIApp

from holdfast.gateway.app import create_app
from holdfast.gateway.endpoints import Gateway
from holdfast.gateway.process import Resources, Service, open_engine, run
from holdfast.gateway.sandbox import sandbox_endpoints
from holdfast.web_server import Listener, read_proxies
from infra.settings import Settings
from workers.query.service.snapshots import Snapshots

log = structlog.get_logger(__name__)

_NAME: Final = "api"


def main() -> int:
    """Serve until SIGTERM or SIGINT; the exit code is 2 for a wrong configuration."""
    return run(_NAME, _configure)


def _configure(settings: Settings) -> Service:
    listener = Listener(
        name=_NAME,
        address=settings.api_address,
        port=settings.api_port,
        tls_certificate=settings.api_tls_certificate,
        tls_key=settings.api_tls_key,
    )
    proxies = read_proxies(listener, settings.api_proxies)

    def create(given: Resources) -> ASGIApp:
        reading = given.engine
        if settings.query_database_url is not None:
            of_replica = settings.model_copy(update={"database_url": settings.query_database_url})
            reading = open_engine(given.running, of_replica, _NAME)
        snapshots = Snapshots(given.engine, reading, max_age_seconds=settings.query_max_age_seconds)
        threading.Thread(target=snapshots.watch, args=(given.stopping,), name="primary", daemon=True).start()
        gateway = Gateway(
            settings=settings,
            engine=given.engine,
            lookups=given.lookups,
            publisher=given.publisher,
            snapshots=snapshots,
        )
        return create_app(gateway, proxies, sandbox_endpoints(settings, given.engine))

    return Service(listener, create, lambda url: log.info("api_listening", url=url))
