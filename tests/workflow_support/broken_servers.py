"""Faults that servers have while they run: alarms, limits, a frozen process, read-only, no standby."""

import os
import signal
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from urllib.parse import quote, urlsplit

import httpx
import psycopg

from holdfast.launcher.process_records import find_running
from holdfast.sandbox.rabbitmq import PrivateRabbitMQ
from tests.workflow_support.child_processes import wait_until

_TIMEOUT_SECONDS = 90.0


@contextmanager
def memory_alarm(broker: PrivateRabbitMQ) -> Iterator[None]:
    """Raise the memory alarm, as when consumers fall behind: the broker blocks publishers."""
    broker._evaluate("vm_memory_monitor:set_vm_memory_high_watermark(0.000001).")
    try:
        wait_until(lambda: _alarmed(broker), timeout_s=_TIMEOUT_SECONDS)
        yield
    finally:
        broker._evaluate("vm_memory_monitor:set_vm_memory_high_watermark(0.4).")
        wait_until(lambda: not _alarmed(broker), timeout_s=_TIMEOUT_SECONDS)


@contextmanager
def disk_alarm(broker: PrivateRabbitMQ) -> Iterator[None]:
    """Raise the broker's disk alarm."""
    broker._evaluate("rabbit_disk_monitor:set_disk_free_limit(1000000000000000).")
    try:
        wait_until(lambda: _alarmed(broker), timeout_s=_TIMEOUT_SECONDS)
        yield
    finally:
        broker._evaluate("rabbit_disk_monitor:set_disk_free_limit(50000000).")
        wait_until(lambda: not _alarmed(broker), timeout_s=_TIMEOUT_SECONDS)


def _alarmed(broker: PrivateRabbitMQ) -> bool:
    checked = httpx.get(f"{broker.management_url}/api/health/checks/alarms", timeout=30, trust_env=False)
    return checked.status_code == 503


@contextmanager
def stopped_broker(broker: PrivateRabbitMQ) -> Iterator[None]:
    """Suspend the node: the kernel still accepts connections, but nothing answers."""
    node = find_running(broker._record)
    assert node is not None
    os.kill(node.pid, signal.SIGSTOP)
    try:
        yield
    finally:
        os.kill(node.pid, signal.SIGCONT)


@contextmanager
def no_connection_left(broker: PrivateRabbitMQ, broker_url: str) -> Iterator[None]:
    """Make the vhost refuse new connections."""
    vhost = quote(urlsplit(broker_url).path[1:], safe="")
    limit = f"{broker.management_url}/api/vhost-limits/{vhost}/max-connections"
    httpx.put(limit, json={"value": 0}, timeout=30, trust_env=False).raise_for_status()
    try:
        yield
    finally:
        httpx.delete(limit, timeout=30, trust_env=False).raise_for_status()


@contextmanager
def read_only_database(database_url: str) -> Iterator[None]:
    """Refuse all writes, like a demoted primary or a managed server with a full disk."""
    name = urlsplit(database_url).path[1:]
    _execute(database_url, [f'ALTER DATABASE "{name}" SET default_transaction_read_only = on'])
    _end_other_sessions(database_url)
    try:
        yield
    finally:
        _execute(
            database_url,
            ["SET default_transaction_read_only = off", f'ALTER DATABASE "{name}" RESET ALL'],
        )
        _end_other_sessions(database_url)


@contextmanager
def dead_synchronous_standby(server_url: str) -> Iterator[None]:
    """Commits wait for a standby that never answers."""
    _set_standbys(server_url, "nobody")
    try:
        yield
    finally:
        _set_standbys(server_url, "")


def _set_standbys(server_url: str, names: str) -> None:
    _execute(
        server_url,
        [f"ALTER SYSTEM SET synchronous_standby_names = '{names}'", "SELECT pg_reload_conf()"],
    )

    def known() -> bool:
        # A new session may begin before the server has read it.
        with psycopg.connect(server_url, autocommit=True) as connection:
            row = connection.execute("SHOW synchronous_standby_names").fetchone()
            return row == (names,)

    wait_until(known, timeout_s=_TIMEOUT_SECONDS)


def _end_other_sessions(database_url: str) -> None:
    others = "datname = current_database() AND pid <> pg_backend_pid()"
    _execute(database_url, [f"SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE {others}"])


def _execute(url: str, statements: Sequence[str]) -> None:
    with psycopg.connect(url, autocommit=True) as connection:
        # Such a change has to be possible while commits hang.
        connection.execute("SET synchronous_commit = local")
        for statement in statements:
            connection.execute(statement.encode())
