"""Fixtures for tests of data loss."""

from collections.abc import Iterator
from typing import Any

import pytest

from tests.integration.workers.recovery.database_copies import Copies, declare_marks


@pytest.fixture
def copies(databases: Any, migrated_template: str, make_vhost: Any) -> Iterator[Copies]:
    broker_url = make_vhost()
    declare_marks(broker_url)
    made = Copies(databases, databases.create(template=migrated_template), broker_url)
    try:
        yield made
    finally:
        made.close()
