"""The private RabbitMQ and PostgreSQL of one folder, started side by side."""

import shutil
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import urlsplit

from holdfast.sandbox.ports import LOOPBACK, ports_ever_chosen
from holdfast.sandbox.postgres import PrivatePostgres
from holdfast.sandbox.rabbitmq import PrivateRabbitMQ, RabbitMQCluster


@dataclass(frozen=True, slots=True)
class Services:
    """The requested private servers; None where the caller provides one."""

    rabbitmq: PrivateRabbitMQ | None
    postgres: PrivatePostgres | None

    def stop(self) -> None:
        """Stop the running servers, keeping their data."""
        if self.postgres is not None:
            self.postgres.stop()
        if self.rabbitmq is not None:
            self.rabbitmq.stop()

    def discard(self) -> None:
        """Stop the services and delete their data.

        The broker is killed, because a clean stop takes six seconds.
        """
        if self.rabbitmq is not None:
            self.rabbitmq.kill()
        self.stop()
        for service in (self.postgres, self.rabbitmq):
            if service is not None:
                shutil.rmtree(service.folder, ignore_errors=True)


def services_in(folder: Path, *, broker: bool = True, database: bool = True) -> Services:
    """Return the private servers of a folder, without starting them."""
    return Services(
        PrivateRabbitMQ(folder / "rabbitmq") if broker else None,
        PrivatePostgres(folder / "postgres") if database else None,
    )


def start_services(
    services: Services, *, database_ready: Callable[[], None] = lambda: None, patience_s: float = 240
) -> None:
    """
    Start the services and return when both are ready; what already runs is left alone.

    Args:
        services: what to start.
        database_ready: called as soon as the database answers, while the broker may still be booting.
        patience_s: how long each may take.

    Raises:
        LocalServiceError: a service cannot run here; those that this call started are stopped again.
    """
    began = [
        service for service in (services.postgres, services.rabbitmq) if service and not service.is_running
    ]
    try:
        # The broker takes longest: it boots while PostgreSQL's data folder is set up.
        if services.rabbitmq is not None:
            services.rabbitmq.start()
        if services.postgres is not None:
            services.postgres.start()
            services.postgres.wait_until_ready(timeout_s=patience_s)
        database_ready()
        if services.rabbitmq is not None:
            services.rabbitmq.wait_until_ready(timeout_s=patience_s)
    except BaseException:
        for service in began:
            service.stop()
        raise


def is_private_url(url: str, local_folder: Path) -> bool:
    """Return whether a URL points to one of the private servers under a `.local` folder.

    A shell that has sourced `.local/env` passes such URLs to the next `make`. They are not the caller's
    choice: the sandbox starts these servers itself, and tests must not run against them. That includes
    a port that a server has left, since whatever listens there now is another program.
    """
    try:
        parts = urlsplit(url)
        host = parts.hostname
        port = parts.port
    except ValueError:  # a libpq URL with several hosts is never a private server
        return False
    if host != LOOPBACK or port is None:
        return False
    # One service, a demo's or a test run's service: at most three folders down.
    kept = (path for depth in ("*", "*/*", "*/*/*") for path in local_folder.glob(f"{depth}/ports.json"))
    return any(port in ports_ever_chosen(path) for path in kept)


def stop_abandoned_runs(local: Path) -> None:
    """Stop and delete the services left behind by killed test, chaos and benchmark runs."""
    for folder in local.glob("*/run-*"):
        services_in(folder).stop()
        RabbitMQCluster(folder / "rabbitmq").stop()
        shutil.rmtree(folder.resolve(), ignore_errors=True)
