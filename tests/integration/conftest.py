"""Fixtures for handlers on a real database; the ledger is checked after every test that uses the harness."""

from collections.abc import Callable, Iterator
from contextlib import ExitStack

import pytest
from sqlalchemy import Engine

from tests.integration.command_support.fixtures import *  # noqa: F403 - every subject has commands
from tests.workflow_support.banks import ScriptedBank
from tests.workflow_support.books import find_violations
from tests.workflow_support.cards import audit_findings
from tests.workflow_support.days import stay_within_one_day
from tests.workflow_support.events import register_signers
from tests.workflow_support.harness import Harness, database_engine
from tests.workflow_support.stepped_clock import SteppedClock, stepped_clock

# Longer than any module that depends on the date takes.
_MODULE_SECONDS = 120


@pytest.fixture(scope="module", autouse=True)
def _within_one_day() -> None:
    """Wait for midnight UTC if it could fall within the module: limits and statements count by the day."""
    stay_within_one_day(_MODULE_SECONDS)


@pytest.fixture(scope="module")
def engine(database_url: str) -> Iterator[Engine]:
    with database_engine(database_url) as engine:
        yield engine


@pytest.fixture(scope="module")
def clock(database_url: str) -> Iterator[SteppedClock]:
    """Give the module's database a stepped clock; request it before anything connects."""
    with stepped_clock(database_url) as clock:
        yield clock


@pytest.fixture(scope="module")
def audit_at_the_end(engine: Engine) -> Iterator[None]:
    yield
    with engine.begin() as connection:
        register_signers(connection)
    assert audit_findings(engine) == {}


@pytest.fixture
def make_harness(engine: Engine) -> Iterator[Callable[[ScriptedBank], Harness]]:
    """Return a factory of harnesses, each with the bank that the test provides."""
    with ExitStack() as leaving:

        def open_harness(bank: ScriptedBank) -> Harness:
            harness = Harness(engine, bank=bank)
            leaving.callback(harness.close)
            return harness

        yield open_harness
    assert find_violations(engine) == {}


@pytest.fixture
def harness(make_harness: Callable[[ScriptedBank], Harness]) -> Harness:
    return make_harness(ScriptedBank())
