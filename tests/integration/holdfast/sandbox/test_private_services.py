"""The private servers listen only on loopback, are durable, and isolate each test's data."""

import os
import pwd
import re
import secrets
import threading
from collections.abc import Callable, Iterator
from pathlib import Path
from unittest.mock import Mock

import pika
import psycopg
import pytest
from pika.exceptions import AMQPConnectionError, ChannelClosedByBroker

from holdfast.sandbox.full_disk import guard_servers
from holdfast.sandbox.postgres import PrivatePostgres
from holdfast.sandbox.services import services_in, start_services
from infra.rabbitmq.connection import BrokerConnection


@pytest.fixture
def private_postgres(tmp_path: Path) -> Iterator[PrivatePostgres]:
    """A server of the test's own in a folder that other users can't enter."""
    closed = tmp_path / "closed"
    closed.mkdir(mode=0o700)
    server = PrivatePostgres(closed / "postgres")
    yield server
    server.stop()


def test_module_database_has_the_schema_and_no_rows(database_url: str) -> None:
    with psycopg.connect(database_url) as connection:
        counted = connection.execute("SELECT count(*) FROM postings").fetchone()
    assert counted == (0,)


def test_blank_database_has_no_tables(blank_database_url: str) -> None:
    with psycopg.connect(blank_database_url) as connection:
        query = "SELECT count(*) FROM pg_tables WHERE schemaname = 'public'"
        assert connection.execute(query).fetchone() == (0,)


def test_vhosts_do_not_see_each_others_queues(make_vhost: Callable[[], str]) -> None:
    first = make_vhost()
    second = make_vhost()
    queue = f"mine-{secrets.token_hex(4)}"
    first_connection = BrokerConnection(pika.URLParameters(first))
    second_connection = BrokerConnection(pika.URLParameters(second))
    try:
        first_connection.channel().queue_declare(queue, durable=True, arguments={"x-queue-type": "quorum"})
        with pytest.raises(ChannelClosedByBroker, match="NOT_FOUND"):
            second_connection.channel().queue_declare(queue, passive=True)
    finally:
        first_connection.close()
        second_connection.close()


def test_broker_refuses_a_wrong_password(broker_url: str) -> None:
    forged = re.sub(r"(?<=:)[^:@/]+(?=@)", "wrong", broker_url)
    with pytest.raises(AMQPConnectionError):
        BrokerConnection(pika.URLParameters(forged))


def test_database_refuses_a_wrong_password(blank_database_url: str) -> None:
    forged = re.sub(r"(?<=:)[^:@/]+(?=@)", "wrong", blank_database_url)
    with pytest.raises(psycopg.OperationalError, match="password authentication failed"):
        psycopg.connect(forged)


def test_committed_rows_survive_a_killed_server(private_postgres: PrivatePostgres) -> None:
    """
    The development server has the same durability settings as production, so a crash loses no
    commit.
    """
    private_postgres.start()
    private_postgres.wait_until_ready()
    private_postgres.ensure_database("holdfast")
    private_postgres.ensure_database("holdfast")
    with psycopg.connect(private_postgres.url("holdfast")) as connection:
        for setting in ("fsync", "synchronous_commit", "full_page_writes"):
            assert connection.execute("SELECT current_setting(%s)", [setting]).fetchone() == ("on",)
        connection.execute("CREATE TABLE kept AS SELECT 1 AS one")

    private_postgres.kill()
    assert not private_postgres.is_running
    private_postgres.start()
    private_postgres.wait_until_ready()
    with psycopg.connect(private_postgres.url("holdfast")) as connection:
        assert connection.execute("SELECT one FROM kept").fetchone() == (1,)


def test_server_runs_in_a_private_folder_without_changing_its_permissions(
    private_postgres: PrivatePostgres,
) -> None:
    """
    When started by root, PostgreSQL runs as the user `postgres`, who cannot enter a checkout under
    /root.
    """
    before = private_postgres.folder.parent.stat()
    private_postgres.start()
    private_postgres.wait_until_ready()
    after = private_postgres.folder.parent.stat()
    assert (after.st_mode, after.st_uid, after.st_gid) == (before.st_mode, before.st_uid, before.st_gid)
    owner = (private_postgres.folder / "data").stat().st_uid
    assert owner == (pwd.getpwnam("postgres").pw_uid if os.geteuid() == 0 else os.geteuid())


def test_servers_start_in_a_non_ascii_path_too_long_for_sockets(tmp_path: Path) -> None:
    """RabbitMQ 3.10 crashes in a folder such as `дом` unless it is configured to read file names as UTF-8."""
    services = services_in(tmp_path / "дом" / "家" / ("long-" * 40))
    try:
        start_services(services, patience_s=280)
    finally:
        services.discard()


def test_server_keeps_its_port_over_a_restart(private_postgres: PrivatePostgres) -> None:
    private_postgres.start()
    private_postgres.wait_until_ready()
    before = private_postgres.url("postgres")
    private_postgres.stop()
    assert not private_postgres.is_running
    private_postgres.start()
    private_postgres.wait_until_ready()
    assert private_postgres.url("postgres") == before


def test_broker_stops_on_a_full_disk_and_recovers_with_free_space(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    services = services_in(tmp_path, database=False)
    broker = services.rabbitmq
    disk = Mock(free=0)
    done = threading.Event()
    assert broker is not None
    runs: dict[str, bool] = {}

    def on_event(event: str) -> None:
        runs[event] = broker.is_running
        disk.free = 1 << 30
        if event != "disk_full":
            done.set()

    monkeypatch.setattr("shutil.disk_usage", lambda _folder: disk)
    try:
        start_services(services)
        guard_servers(tmp_path, done, on_event)
    finally:
        services.discard()
    assert runs == {"disk_full": False, "servers_started_again": True}
