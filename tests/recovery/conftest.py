"""A whole system on a PostgreSQL that archives its WAL, and a broker that can be lost with its messages."""

from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from holdfast.sandbox.postgres import PrivatePostgres
from tests.recovery.archived_postgres import ArchivedPostgres
from tests.recovery.losable_broker import LosableBroker
from tests.workflow_support.postgres_pair import PostgresPair
from tests.workflow_support.system import System

pytest.register_assert_rewrite("tests.recovery.restorable_site", "tests.recovery.restored_system")


@pytest.fixture
def postgres(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ArchivedPostgres]:
    server = ArchivedPostgres(tmp_path_factory.mktemp("archived") / "postgres")
    server.start()
    try:
        server.wait_until_ready()
        server.ensure_database("holdfast")
        yield server
    finally:
        server.stop()


@pytest.fixture
def young_server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[PrivatePostgres]:
    """A new server that has used almost no transaction ids."""
    server = PrivatePostgres(tmp_path_factory.mktemp("young") / "postgres")
    server.start()
    try:
        server.wait_until_ready()
        server.ensure_database("holdfast")
        yield server
    finally:
        server.stop()


@pytest.fixture
def broker(test_servers: Any) -> Iterator[LosableBroker]:
    assert test_servers.rabbitmq is not None, "run this without HOLDFAST_BROKER_URL"
    broker = LosableBroker(test_servers.rabbitmq)
    yield broker
    broker.close()


@pytest.fixture
def system(postgres: ArchivedPostgres, broker: LosableBroker, tmp_path: Path) -> Iterator[System]:
    running = System(broker_url=broker.url, database_url=postgres.url("holdfast"), folder=tmp_path)
    try:
        running.start(timeout_s=180)
        yield running
    finally:
        running.close()


@pytest.fixture
def print_progress(capsys: pytest.CaptureFixture[str]) -> Callable[[str], None]:
    """Print progress for `make drill`."""

    def print_line(line: str) -> None:
        with capsys.disabled():
            print(f"  {line}", flush=True)  # noqa: T201 - it is a drill, people watch

    return print_line


@pytest.fixture
def pair(tmp_path_factory: pytest.TempPathFactory) -> Iterator[PostgresPair]:
    with PostgresPair(tmp_path_factory.mktemp("pair")).running() as pair:
        pair.primary.ensure_database("holdfast")
        yield pair
