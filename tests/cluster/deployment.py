"""Holdfast on the cluster: a pool of each process, with default settings and least database rights."""

import itertools
import random
import secrets
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, LiteralString
from urllib.parse import urlsplit

import pika
import pika.exceptions
import psycopg

from holdfast.launcher.catalogue import PROCESSES
from holdfast.sandbox.rabbitmq import PrivateRabbitMQ, RabbitMQCluster
from infra.postgres.roles import role_name
from infra.rabbitmq.connection import BrokerConnection
from infra.rabbitmq.topology import WORK_QUEUES
from tests.chaos.cables import Cable
from tests.cluster.patroni import PatroniCluster
from tests.workflow_support import broker_nodes
from tests.workflow_support.broker_nodes import CLUSTER_REQUEUE_SECONDS
from tests.workflow_support.child_processes import wait_until
from tests.workflow_support.operator_shell import LOGINS_VARIABLE
from tests.workflow_support.system import Process, System, Terminal, forked_command

DATABASE = "holdfast"
COPIES = 2
# The wait after an outage is at least a minute, but at most a day. A shorter day would hide it.
DAY_SECONDS = 60
POOLS = tuple(name for name, process in PROCESSES.items() if not process.optional)
# Every other setting has its default.
_SETTINGS = {
    f"HOLDFAST_{name}"
    for name in (
        "BROKER_URL",
        "DATABASE_URL",
        "BANK_URL",
        "ENCRYPTION_KEY",
        "PASSWORD_PEPPERS",
        "LOG_FORMAT",
        "PROTECTION_DAY_SECONDS",
    )
}


def _addresses(nodes) -> list[tuple[str, int]]:
    return [(url.hostname, url.port) for url in (urlsplit(node.url()) for node in nodes)]


def stop_cleanly(process: Process) -> None:
    assert process.stop() == 0, f"{process.name} did not stop cleanly:\n{process.log}"


class Deployment:
    """The servers and processes. Nothing here stops them: see cleanup.py."""

    def __init__(self, folder: Path, patroni_overrides: dict[str, object]) -> None:
        """Start the servers, set Holdfast up, and start the simulated bank and the pools."""
        self.database = PatroniCluster(folder / "postgres", patroni_overrides)
        self.database.start()
        self.broker = RabbitMQCluster(folder / "rabbitmq")
        self.broker.start()
        self.database.wait_until_healthy()
        self.database.leader.create_database(DATABASE)
        # Two load balancers. The workers' has no health check: they must leave an isolated node themselves.
        self._healthy = list(self.broker.nodes)
        self._balancer = Cable(lambda: _addresses(self._healthy), random.Random(0))
        unchecked = Cable(lambda: _addresses(self.broker.nodes), random.Random(0))
        self._workers_broker_url = unchecked.url(self.broker.nodes[0].url())
        self._folder = folder / "processes"
        self._folder.mkdir()
        self.system = System(
            broker_url=self._balancer.url(self.broker.nodes[0].url()),
            database_url=self.database.url(DATABASE),
            folder=self._folder,
            day_seconds=DAY_SECONDS,
        )
        self._environment = self.system.environment
        for name in [name for name in self._environment if name.startswith("HOLDFAST_")]:
            if name not in _SETTINGS:
                del self._environment[name]
        self._environment["HOLDFAST_BROKER_REQUEUE_SECONDS"] = str(CLUSTER_REQUEUE_SECONDS)
        self._bank = Process(
            "bank", [sys.executable, "-m", "banks.simulated"], self._environment, self._folder
        )
        self.system.processes = {"bank": self._bank}
        self.system.start()
        self._urls = {
            name: self._create_login(name, "viewer" if name == "exporter" else name.replace("-", "_"))
            for name in POOLS
        }
        self._numbers = itertools.count(1)
        # Each entry has one process of every pool; the oldest is first.
        self.copies: list[list[Process]] = []
        self.scale_up_to(COPIES)

    def open_terminals(self) -> list[Terminal]:
        """Return the terminals of two operators, whose commands only the `approvals` pool executes."""
        environment = self._environment | {
            "HOLDFAST_BROKER_MANAGEMENT_URL": self.broker.nodes[0].management_url
        }
        del environment[LOGINS_VARIABLE]
        urls = self.system.operators.urls
        return [Terminal(environment | {"HOLDFAST_DATABASE_URL": urls[name]}) for name in ("ada", "ben")]

    def scale_up_to(self, count: int) -> None:
        """
        Scale one pool after another to this many processes, and wait until they are ready.

        New processes share the servers' cores here, so starting all pools at once would starve the servers.
        """
        new = {next(self._numbers): [] for _ in range(count - len(self.copies))}
        self.copies += new.values()
        for name in POOLS:
            for number, copy in new.items():
                copy.append(self._start(name, number))
            for copy in new.values():
                copy[-1].wait_until_ready()

    def replace_each(self, *, starts_first: bool) -> None:
        """Replace every process in turn, and go on as soon as its successor is ready."""
        numbers = [next(self._numbers) for _ in self.copies]
        for index, name in enumerate(POOLS):
            for copy, number in zip(self.copies, numbers, strict=True):
                old = copy[index]
                if not starts_first:
                    stop_cleanly(old)
                copy[index] = self._start(name, number)
                copy[index].wait_until_ready()
                if starts_first:
                    stop_cleanly(old)

    def count_outages(self) -> int:
        return int(self._value("SELECT count(*) FROM outages"))

    def last_lease_end(self, *, before: float) -> float:
        """Return the latest expiry of a lease before this time; both are seconds since the epoch."""
        query = "SELECT max(expires_at) FROM consumer_leases WHERE expires_at < to_timestamp(%s)"
        end = self._value(query, before)
        return end.timestamp() if end else 0

    def _value(self, query: LiteralString, *values: object) -> Any:
        with psycopg.connect(self.database.url(DATABASE)) as connection:
            [(value,)] = connection.execute(query, values)
        return value

    def _start(self, name: str, number: int) -> Process:
        environment = self._environment | {
            "HOLDFAST_DATABASE_URL": self._urls[name],
            "HOLDFAST_BROKER_URL": self._workers_broker_url,
        }
        process = Process(f"{name}.{number}", forked_command(name), environment, self._folder)
        process.start()
        return process

    @contextmanager
    def partitioned(self, node: PrivateRabbitMQ) -> Iterator[None]:
        """Cut a node off from the others; shops and the bank move to those, and workers are not told."""
        broker_nodes.partition(node)
        self._healthy.remove(node)
        self._balancer.cut()
        try:
            yield
        finally:
            broker_nodes.heal(node)
            node.wait_until_ready()
            self._healthy.append(node)

    def wait_until_all_consume(self) -> None:
        """Wait until every process consumes its queues; one copy at work must not hide another that hangs."""
        for process in (self._bank, *itertools.chain(*self.copies)):
            assert process.is_running, f"{process.name} has exited:\n{process.log}"
        wait_until(
            lambda: set(self._consumers().values()) == {len(self.copies)},
            what=f"{len(self.copies)} consumers on each queue",
            log=lambda: str(self._consumers()),
            poll_seconds=0.5,
        )

    def stalled_delay_queues(self) -> dict[str, int]:
        """Return the delay queues that hold expired messages, with their number."""
        expired = broker_nodes.count_expired_messages(self.broker.nodes[0])
        assert expired, "the broker lists no delay queue"
        return {name: count for name, count in expired.items() if count > 0}

    def _consumers(self) -> dict[str, int]:
        parameters = pika.URLParameters(self.system.broker_url)
        with suppress(pika.exceptions.AMQPError), BrokerConnection(parameters) as connection:
            channel = connection.channel()
            return {
                queue: channel.queue_declare(queue, passive=True).method.consumer_count
                for queue in WORK_QUEUES
            }
        return {}

    def _create_login(self, name: str, role: str) -> str:
        login = f"{name}-login"
        password = secrets.token_hex(16)
        self.database.leader.ensure_login(login, password, member_of=role_name(role))
        return self.database.url(DATABASE, login, password)
