"""Shops and their orders on a database whose clock the test steps."""

from datetime import UTC, datetime, timedelta

import pytest
from sqlalchemy import text

from accounting.audit.invariants import effects, evidence, orders, protection, refunds, witnesses
from holdfast.office.history.order_history import trace_order
from holdfast.office.shops.terms.commands import UpdateShop
from tests.integration.workers.escrow.disputes.dispute_support import SELLER
from tests.workflow_support.books import balance
from tests.workflow_support.commands import execute
from tests.workflow_support.events import fresh
from tests.workflow_support.harness import database_engine
from tests.workflow_support.plain_shops import create_plain_shop
from tests.workflow_support.stepped_clock import stepped_clock


@pytest.fixture(scope="module")
def clock(database_url):
    """Set years ahead, so that the audit, which uses the real time, finds nothing overdue."""
    with stepped_clock(database_url) as clock:
        clock.set(datetime.now(UTC).replace(hour=12, microsecond=0) + timedelta(days=3_000))
        yield clock


@pytest.fixture(scope="module")
def engine(database_url, clock):
    assert clock
    with database_engine(database_url) as engine:
        yield engine


def a_shop(harness, **terms):
    shop = fresh("shop")
    execute(harness, create_plain_shop(shop, protection_days=3, **terms))
    return shop


def change_terms(harness, shop, **terms):
    execute(harness, UpdateShop(shop=shop, **terms))
    # The column's default is PostgreSQL's own clock.
    harness.execute("""
        UPDATE operator_actions SET acted_at = clock_timestamp()
        WHERE action_id = (SELECT max(action_id) FROM operator_actions)
    """)


def now(harness):
    return harness.value("SELECT clock_timestamp()")


def release_at(event):
    return datetime.fromisoformat(event.data["release_at"])


def passes(harness, clock, seconds):
    clock.step(seconds)
    return harness.fire_timers("release_hold")


def available(harness, shop, seller=SELLER):
    return balance(harness.engine, shop, seller).get("available", 0)


def timeline(harness, shop, order):
    with harness.engine.connect() as connection:
        history = trace_order(connection, shop, order["order_id"], outbox=False)
    return {entry.what: entry.detail for entry in history.timeline()}


def noticed_by(harness, corruption, **values):
    """Return the audit checks that report a change made with the triggers disabled; it is rolled back."""
    checks = [
        c for module in (effects, evidence, orders, protection, refunds, witnesses) for c in module.CHECKS
    ]
    with harness.engine.connect() as connection:
        connection.execute(text("SET LOCAL session_replication_role = replica"))
        connection.execute(text(corruption), values)
        return {
            check.name
            for check in checks
            if connection.scalar(text(f"SELECT bool_or(broken IS NOT FALSE) FROM ({check.statement}) AS x"))
        }
