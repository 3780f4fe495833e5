"""Fixtures for the relay's tests."""

from collections.abc import Iterator
from typing import Any

import pytest

from infra.rabbitmq import declaring
from tests.integration.workers.relay.database_copies import Copies
from tests.workflow_support.harness import DAY_SECONDS


@pytest.fixture
def copies(databases: Any, migrated_template: str, make_vhost: Any) -> Iterator[Copies]:
    broker_url = make_vhost()
    declaring.apply(broker_url, DAY_SECONDS)
    made = Copies(databases, databases.create(template=migrated_template), broker_url)
    try:
        yield made
    finally:
        made.close()
