"""Connections to RabbitMQ and PostgreSQL are encrypted and verify the server's identity."""

import base64
import shutil
import ssl
import time
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path
from typing import Any
from urllib.parse import quote, urlsplit

import psycopg
import pytest
from sqlalchemy import text
from sqlalchemy.exc import OperationalError

from holdfast.doctor.certificates import check_certificates
from holdfast.sandbox.demo import clients
from holdfast.sandbox.demo.errors import DemoFailed
from holdfast.sandbox.demo.stage import Stage
from holdfast.sandbox.ports import choose_ports
from holdfast.sandbox.postgres import PrivatePostgres
from holdfast.sandbox.rabbitmq import PrivateRabbitMQ
from holdfast_client import Unavailable
from holdfast_client.broker import Broker
from infra.postgres.engine import create_database_engine
from infra.postgres.refusals import configuration_error
from infra.rabbitmq.declaring import apply
from infra.rabbitmq.messages import Outgoing, PublishOutcome
from infra.rabbitmq.publisher import Publisher
from infra.rabbitmq.queue_depth import UNKNOWN_DEPTH, QueueDepth
from infra.rabbitmq.session import Buffered, Session
from infra.rabbitmq.topology import ESCROW_HOLD, QUARANTINE_QUEUE
from infra.settings import load_settings
from tests.integration.infra.tls.throwaway_ca import ThrowawayCa

TIMEOUT_SECONDS = 30.0
MIB = 1 << 20
HOST = "localhost"  # what the certificates are for; 127.0.0.1 is the same server under another name


@pytest.fixture(scope="module")
def folder(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return tmp_path_factory.mktemp("tls")


@pytest.fixture(scope="module")
def ca(folder: Path) -> ThrowawayCa:
    return ThrowawayCa(folder, "ours")


@pytest.fixture(scope="module")
def another_ca(folder: Path) -> ThrowawayCa:
    return ThrowawayCa(folder, "another")


@pytest.fixture(scope="module")
def broker(test_servers: Any, broker_url: str, folder: Path, ca: ThrowawayCa) -> Iterator[str]:
    """Return an amqps URL up to its parameters, for HOST."""
    assert isinstance(test_servers.rabbitmq, PrivateRabbitMQ), "needs a broker that this run may reconfigure"
    port = choose_ports(folder / "broker-ports.json", ["amqps"])["amqps"]
    certificate, key = ca.issue(HOST)
    test_servers.rabbitmq._evaluate(
        "{ok, _} = application:ensure_all_started(ssl),"
        f' rabbit_networking:start_ssl_listener({{"127.0.0.1", {port}}},'
        f' [{{certfile, "{certificate}"}}, {{keyfile, "{key}"}}, {{verify, verify_none}}], 1).'
    )
    parts = urlsplit(broker_url)
    yield f"amqps://{parts.username}:{parts.password}@{HOST}:{port}{parts.path}"
    test_servers.rabbitmq._evaluate(f'rabbit_networking:stop_tcp_listener({{"127.0.0.1", {port}}}), ok.')


def test_topology_publisher_and_depth_check_work_over_verified_tls(broker: str, ca: ThrowawayCa) -> None:
    url = f"{broker}?cacertfile={quote(str(ca.file))}"
    apply(url, 1)
    publisher = Publisher(url)
    try:
        [outcome] = publisher.publish([Outgoing("", QUARANTINE_QUEUE, b"over tls")], timeout_s=30)
    finally:
        publisher.close()
    assert outcome is PublishOutcome.CONFIRMED
    assert QueueDepth(url)(QUARANTINE_QUEUE) != UNKNOWN_DEPTH


def _poll_until(true: Callable[[], bool]) -> None:
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not true():
        assert time.monotonic() < deadline, "did not become true in time"


def test_slow_tls_consumer_leaves_messages_at_the_broker_for_later(broker: str, ca: ThrowawayCa) -> None:
    """
    The TLS layer pushes decrypted data to the client. A slow consumer must still read only as much
    as it asks for.
    """
    url = f"{broker}?cacertfile={quote(str(ca.file))}"
    apply(url, 1)
    bodies = [bytes([number]) * MIB for number in range(24)]
    publisher = Publisher(url)
    try:
        outcomes = publisher.publish([Outgoing("", ESCROW_HOLD, body) for body in bodies], timeout_s=60)
    finally:
        publisher.close()
    assert set(outcomes) == {PublishOutcome.CONFIRMED}
    session = Session(url, ESCROW_HOLD, prefetch=64)
    taken: list[Buffered] = []

    def read(*, slowly: bool = False) -> int:
        session.pump(0.01, slowly=slowly)
        taken.extend(session.delivered)
        session.delivered.clear()
        return len(taken)

    try:
        # The first comes alone; with the second one all the others are on their way.
        _poll_until(lambda: read() >= 2)
        before = len(taken)
        for _ in range(10):
            read(slowly=True)
        assert len(taken) - before <= 3, "each time a hundred KiB or so, no whole messages"
        _poll_until(lambda: read() == len(bodies))
        session.settle([received.tag for received in taken])
    finally:
        session.close()
    assert [received.delivery.body for received in taken] == bodies
    _poll_until(lambda: QueueDepth(url)(ESCROW_HOLD) == 0)


def test_broker_certificate_from_another_ca_is_refused(broker: str, another_ca: ThrowawayCa) -> None:
    with pytest.raises(ssl.SSLCertVerificationError, match="certificate verify failed"):
        apply(f"{broker}?cacertfile={another_ca.file}", 1)


def test_broker_certificate_unknown_to_the_system_cas_is_refused(broker: str) -> None:
    with pytest.raises(ssl.SSLCertVerificationError, match="certificate verify failed"):
        apply(broker, 1)


def test_broker_certificate_for_another_host_name_is_refused(broker: str, ca: ThrowawayCa) -> None:
    with pytest.raises(ssl.SSLCertVerificationError, match="IP address mismatch"):
        apply(f"{broker.replace(HOST, '127.0.0.1')}?cacertfile={ca.file}", 1)


def test_python_client_trusts_only_the_ca_in_its_url(broker, ca, another_ca):
    def connect(url):
        with closing(Broker(url, timeout_seconds=TIMEOUT_SECONDS)) as client:
            client.run(lambda *_: None, deadline=0)

    connect(f"{broker}?heartbeat=30&cacertfile={quote(str(ca.file))}")
    other_name = broker.replace(HOST, "127.0.0.1")
    for url in broker, f"{broker}?cacertfile={another_ca.file}", f"{other_name}?cacertfile={ca.file}":
        with pytest.raises(Unavailable, match="certificate verify failed"):
            connect(url)
    with pytest.raises(ValueError, match=r"cannot load cacertfile /nowhere\.pem"):
        connect(f"{broker}?cacertfile=/nowhere.pem")
    with pytest.raises(ValueError, match="only with amqps://"):
        connect(f"{broker.replace('amqps', 'amqp', 1)}?cacertfile={ca.file}")


def test_demo_trusts_the_ca_in_the_broker_url(broker, ca, another_ca):
    url = f"{broker}?cacertfile={ca.file}"
    with clients.Publisher(url, None):
        assert Stage({"HOLDFAST_BROKER_URL": url}).given == {"HOLDFAST_BROKER_URL": url}
    for file, cause in ((another_ca.file, "can't connect"), ("/nowhere.pem", "cannot load cacertfile")):
        with pytest.raises(DemoFailed, match=cause):
            Stage({"HOLDFAST_BROKER_URL": f"{broker}?cacertfile={file}"})


def test_missing_ca_file_is_reported(broker: str) -> None:
    with pytest.raises(ValueError, match=r"HOLDFAST_BROKER_URL: cannot load cacertfile /nowhere\.pem"):
        apply(f"{broker}?cacertfile=/nowhere.pem", 1)


@pytest.fixture(scope="module")
def database(folder: Path, ca: ThrowawayCa) -> Iterator[str]:
    """Return the URL of a PostgreSQL server with a TLS certificate for HOST."""
    server = PrivatePostgres(folder / "postgres")
    try:
        server.start()
        server.wait_until_ready()
        with psycopg.connect(server.url("postgres"), autocommit=True) as connection:
            for name, made in zip(("ssl_cert_file", "ssl_key_file"), ca.issue(HOST), strict=True):
                file = server.folder / made.name
                shutil.copyfile(made, file)
                file.chmod(0o600)
                server._give_to_server(file)
                connection.execute(f"ALTER SYSTEM SET {name} = '{file}'")  # type: ignore[arg-type]
            connection.execute("ALTER SYSTEM SET ssl = on")
        server.stop()
        server.start()
        server.wait_until_ready()
        parts = urlsplit(server.url("postgres"))
        yield f"postgresql://{parts.username}:{parts.password}@{HOST}:{parts.port}/postgres"
    finally:
        server.stop()
        shutil.rmtree(server.folder, ignore_errors=True)


def connect(url: str) -> bool:
    """Connect as a worker does, and return whether the session is encrypted."""
    settings = load_settings(
        broker_url="amqp://unused.invalid",
        database_url=url,
        encryption_key=base64.b64encode(bytes(32)).decode(),
    )
    engine = create_database_engine(settings, application_name="test")
    try:
        with engine.connect() as connection:
            return bool(
                connection.execute(
                    text("SELECT ssl FROM pg_stat_ssl WHERE pid = pg_backend_pid()")
                ).scalar_one()
            )
    finally:
        engine.dispose()


def test_database_connection_with_a_valid_certificate_uses_tls(database: str, ca: ThrowawayCa) -> None:
    assert connect(f"{database}?sslmode=verify-full&sslrootcert={ca.file}")


def test_database_certificate_from_another_ca_is_refused(database: str, another_ca: ThrowawayCa) -> None:
    with pytest.raises(OperationalError, match="certificate verify failed"):
        connect(f"{database}?sslmode=verify-full&sslrootcert={another_ca.file}")


def test_missing_database_ca_file_is_a_configuration_error(database: str) -> None:
    """
    The missing file is reported even if the URL also lists an unreachable host, whose error alone
    would be retried.
    """
    url = f"{database.replace('@', '@127.0.0.1:9,')}?sslmode=verify-full&sslrootcert=/nowhere.pem"
    with pytest.raises(OperationalError) as refused:
        connect(url)
    message = configuration_error(refused.value, url)
    assert message is not None
    assert '"/nowhere.pem" does not exist' in message


def test_database_certificate_for_another_host_name_is_refused(database: str, ca: ThrowawayCa) -> None:
    with pytest.raises(OperationalError, match="does not match host name"):
        connect(f"{database.replace(HOST, '127.0.0.1')}?sslmode=verify-full&sslrootcert={ca.file}")


def test_doctor_warns_of_expiring_server_and_ca_certificates(database, broker, ca, monkeypatch):
    """The database, broker and CA certificates in this test all expire tomorrow."""
    monkeypatch.setenv("HOLDFAST_DATABASE_URL", f"{database}?sslmode=verify-full&sslrootcert={ca.file}")
    monkeypatch.setenv("HOLDFAST_BROKER_URL", f"{broker}?cacertfile={ca.file}")
    found = list(check_certificates())
    assert {finding.level for finding in found} == {"warning"}
    assert {finding.detail.partition(" expires on ")[0] for finding in found} == {
        f"the certificate of the database at {HOST}:{urlsplit(database).port}",
        f"the certificate of the broker at {HOST}:{urlsplit(broker).port}",
        "the authority CN=ours",
    }
