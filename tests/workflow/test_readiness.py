"""`/readyz` and `/livez` answer at once whatever hangs, and report what blocks a worker."""

import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager
from pathlib import Path
from typing import Any

import httpx
import psycopg
import pytest

from holdfast.sandbox.ports import choose_ports
from holdfast.sandbox.rabbitmq import PrivateRabbitMQ
from tests.workflow_support.broken_servers import (
    dead_synchronous_standby,
    disk_alarm,
    memory_alarm,
    read_only_database,
)
from tests.workflow_support.child_processes import wait_until
from tests.workflow_support.frozen_link import FrozenLink
from tests.workflow_support.system import Process, System

AT_ONCE_SECONDS = 1.0
# On a busy machine a single answer may be this late; one that waited for a server would take longer.
_LATE_SECONDS = 4.0


class Health:
    """A client of one escrow worker's health endpoints, which records their response times."""

    def __init__(self, port: int) -> None:
        # Made once: that takes longer than an answer.
        self._client = httpx.Client(base_url=f"http://127.0.0.1:{port}", timeout=30, trust_env=False)
        self._seconds: list[float] = []

    def ask(self, path: str) -> tuple[int, str]:
        began = time.monotonic()
        answer = self._client.get(path)
        self._seconds.append(time.monotonic() - began)
        return answer.status_code, answer.text.strip()

    def must_become_unready(self, reason: str) -> None:
        """Wait until `/readyz` fails with this reason; `/livez` must pass, and both must be prompt."""

        def is_unready() -> bool:
            status, text = self.ask("/readyz")
            return status == 503 and reason in text

        wait_until(is_unready, f"/readyz says {reason!r}", log=lambda: self.ask("/readyz"), timeout_s=90)
        assert self.ask("/livez") == (200, "ok"), "starting it again would not help"
        self._must_have_answered_at_once()

    def must_become_ready(self) -> None:
        wait_until(lambda: self.ask("/readyz") == (200, "ok"), timeout_s=60)
        self._must_have_answered_at_once()

    def _must_have_answered_at_once(self) -> None:
        seconds = sorted(self._seconds)
        self._seconds = []
        assert seconds[len(seconds) // 2] < AT_ONCE_SECONDS
        assert seconds[-1] < _LATE_SECONDS


@pytest.fixture(scope="module")
def links(system: System) -> Iterator[dict[str, FrozenLink]]:
    made = {
        "HOLDFAST_DATABASE_URL": FrozenLink(system.environment["HOLDFAST_DATABASE_URL"]),
        "HOLDFAST_BROKER_URL": FrozenLink(system.environment["HOLDFAST_BROKER_URL"]),
    }
    yield made
    for link in made.values():
        link.close()


@pytest.fixture(scope="module")
def health(
    system: System, links: dict[str, FrozenLink], tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Health]:
    """An escrow worker beside the system's own, behind links that can be frozen."""
    folder = tmp_path_factory.mktemp("readiness")
    port = choose_ports(folder / "ports.json", ["health"])["health"]
    environment = system.environment | {name: link.url for name, link in links.items()}
    process = Process(
        "escrow-asked",
        [sys.executable, "-m", "workers.escrow.worker"],
        environment | {"HOLDFAST_METRICS_PORT": str(port)},
        folder,
    )
    process.start()
    process.wait_until_ready()
    yield Health(port)
    assert process.stop() == 0


@pytest.fixture
def broker(test_servers: Any) -> PrivateRabbitMQ:
    assert test_servers.rabbitmq is not None, "run this without HOLDFAST_BROKER_URL"
    private: PrivateRabbitMQ = test_servers.rabbitmq
    return private


@pytest.mark.release
@pytest.mark.parametrize(
    ("variable", "reason"),
    [
        # "has not answered for 6 s" comes first only if the check still found a session in the pool.
        ("HOLDFAST_DATABASE_URL", "the database cannot be read (ConnectionTimeout)"),
        ("HOLDFAST_BROKER_URL", "the broker has not confirmed a message within 3 s"),
    ],
    ids=["database", "broker"],
)
def test_readyz_answers_within_a_second_while_a_server_hangs(
    health: Health, links: dict[str, FrozenLink], variable: str, reason: str
) -> None:
    health.must_become_ready()
    links[variable].freeze()
    try:
        health.must_become_unready(reason)
    finally:
        links[variable].thaw()
    health.must_become_ready()


@pytest.mark.release
@pytest.mark.parametrize(
    ("alarm", "reason"),
    [(memory_alarm, "low on memory"), (disk_alarm, "low on disk")],
    ids=["memory", "disk"],
)
def test_readyz_reports_a_broker_alarm_that_blocks_publishers(
    health: Health,
    broker: PrivateRabbitMQ,
    alarm: Callable[[PrivateRabbitMQ], AbstractContextManager[None]],
    reason: str,
) -> None:
    """
    An idle worker must report the alarm too. The alarm also blocks shops, so no message arrives
    that would make the worker publish and notice the block.
    """
    health.must_become_ready()
    with alarm(broker):
        health.must_become_unready(reason)
    health.must_become_ready()


def test_readyz_says_that_the_database_is_read_only(health: Health, system: System) -> None:
    health.must_become_ready()
    with read_only_database(system.environment["HOLDFAST_DATABASE_URL"]):
        health.must_become_unready("the database is read-only")
    health.must_become_ready()


@pytest.mark.release
def test_readyz_says_that_commits_wait_for_a_standby(health: Health, system: System) -> None:
    """Reads still succeed, so only a waiting commit reveals the fault."""
    health.must_become_ready()
    server_url = system.environment["HOLDFAST_DATABASE_URL"]
    with dead_synchronous_standby(server_url):
        writing = psycopg.connect(server_url)
        writing.execute("SELECT pg_logical_emit_message(true, 'a test', '')")
        committing = threading.Thread(target=writing.commit)
        committing.start()
        health.must_become_unready("wait for a synchronous standby")
    committing.join(30)
    writing.close()
    health.must_become_ready()


def test_readyz_reports_an_unreachable_database_during_start_up(system: System, tmp_path: Path) -> None:
    link = FrozenLink(system.environment["HOLDFAST_DATABASE_URL"])
    link.freeze()
    port = choose_ports(tmp_path / "ports.json", ["health"])["health"]
    environment = system.environment | {"HOLDFAST_DATABASE_URL": link.url, "HOLDFAST_METRICS_PORT": str(port)}
    process = Process("payment-late", [sys.executable, "-m", "workers.payment.worker"], environment, tmp_path)
    process.start()
    try:
        health = Health(port)

        def listens() -> bool:
            try:
                return health.ask("/livez") == (200, "ok")
            except httpx.ConnectError:
                return False

        wait_until(listens, timeout_s=90)
        health.must_become_unready("the database")
        link.thaw()
        health.must_become_ready()
    finally:
        link.thaw()
        process.kill()
        link.close()
