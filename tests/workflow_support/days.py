"""Today and yesterday in UTC, for tests that tell a bank's days beside what the database's clock books."""

import time
from datetime import UTC, date, datetime, timedelta

import pytest

from infra.settings import DAY_SECONDS

_MODULE_SECONDS = 120


def today() -> date:
    return datetime.now(UTC).date()


def yesterday() -> date:
    return today() - timedelta(days=1)


@pytest.fixture(scope="module", autouse=True)
def within_one_day(database_url: str) -> None:
    """Let midnight pass first where it would fall into the module that imports this; the servers are up."""
    left = DAY_SECONDS - time.time() % DAY_SECONDS
    if left < _MODULE_SECONDS:
        time.sleep(left)
