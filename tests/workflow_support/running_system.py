"""A fixture: one running system for all tests of a folder."""

from collections.abc import Iterator
from typing import Any

import pytest

from infra.settings import read_schema
from tests.workflow_support.system import System


def run_system(
    test_servers: Any,
    databases: Any,
    template_in: Any,
    tmp_path_factory: pytest.TempPathFactory,
) -> Iterator[System]:
    name = databases.create(template=template_in(read_schema()))
    running = System(
        broker_url=test_servers.new_vhost(),
        database_url=databases.url(name),
        folder=tmp_path_factory.mktemp("system"),
    )
    try:
        running.start()
        yield running
        assert running.broken_promises() == []
        assert set(running.stop().values()) == {0}, "every process ends well when it is asked to"
    finally:
        running.close()
        databases.drop(name)
        test_servers.delete_vhost(running.broker_url)


system = pytest.fixture(run_system, scope="package", name="system")
