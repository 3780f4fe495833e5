"""
Run the handlers that a test calls under their worker's database role, so that a missing grant fails.

A pytest plugin. It applies to the tests of handlers, in whichever suite they run. Others use the harness to
prepare data.
"""

import inspect
from contextlib import contextmanager

import pytest
from psycopg import sql

from accounting.actions.policy import Approval
from infra.postgres.roles import role_name
from tests.workflow_support.suites import TESTS

_TESTS_OF_HANDLERS = (
    "integration/accounting/test_release_rule_parity.py",
    "integration/holdfast/office/bank",
    "integration/holdfast/office/orders",
    "integration/holdfast/office/payouts",
    "integration/holdfast/office/sellers",
    "integration/holdfast/office/shops/test_moving_in.py",
    "integration/holdfast/office/shops/test_moving_in_through_the_connector.py",
    "integration/holdfast/office/suspense",
    "integration/model",
    "integration/workers/banking",
    "integration/workers/escrow",
    "integration/workers/ordering",
    "integration/workers/payment",
    "integration/workers/payout",
)
# The first prefix that matches a module decides.
_PROCESS_OF = {
    "workers.payment.orders.": "payment",
    "workers.payment.": "bank_events",
    "workers.escrow.": "escrow",
    "workers.payout.": "payout",
    "workers.query.": "query",
    "workers.relay.": "relay",
    "tests.workflow_support.commands": "approvals",
}
_applies = False


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item):
    """Switch the roles on or off for the tests of a file."""
    global _applies  # noqa: PLW0603 - handlers also run in threads, which have no fixtures
    _applies = any(item.path.is_relative_to(TESTS / place) for place in _TESTS_OF_HANDLERS)


@contextmanager
def begin_as_worker(engine):
    """
    Open a transaction under the role of the worker whose code the test has called.

    A transaction that the test opens itself stays the owner's.
    """
    with engine.begin() as connection:
        if _applies and (process := _calling_process()):
            # Past SQLAlchemy, so that tests which count or record a handler's statements do not see it.
            connection.connection.driver_connection.execute(
                sql.SQL("SET LOCAL ROLE {}").format(sql.Identifier(role_name(process)))
            )
        yield connection


def _calling_process():
    """Return the process of the worker's module that the nearest test code has called."""
    process = None
    frame = inspect.currentframe()
    while frame := frame.f_back:
        module = frame.f_globals["__name__"]
        process = next((name for prefix, name in _PROCESS_OF.items() if module.startswith(prefix)), process)
        if module.startswith("tests.") and module != __name__:
            break
    # A stop is executed by the operator's own login, so that it works while `approvals` is down.
    if process == "approvals" and frame.f_locals["command"].policy.approval is Approval.STOP:
        return "operator"
    return process
