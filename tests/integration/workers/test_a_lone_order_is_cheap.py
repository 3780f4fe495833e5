"""
The round trips of one order, counted on the wire, with pings, BEGIN and COMMIT.

The buyer waits for most of them. Raise a number here only for a statement that cannot join another.
"""

import re
import tempfile
from contextlib import contextmanager
from datetime import UTC, datetime
from types import SimpleNamespace

import pytest
from psycopg.pq import Trace
from sqlalchemy import text

from accounting.journal.unit_of_work import Transactions
from holdfast.gateway.answers import Answers, sent_of
from infra.keys.own import ensure_own_keys
from infra.keys.senders import KeyStore
from infra.messaging.outbox import mark_published
from infra.messaging.outbox_publisher import OutboxPublisher
from infra.postgres.engine import create_lookup_engine
from infra.postgres.polling import poll
from infra.rabbitmq.messages import PublishOutcome
from infra.settings import DAY_SECONDS, load_settings
from tests.workflow_support.events import order_data, order_paid
from tests.workflow_support.harness import ENCRYPTION_KEY, database_engine
from workers.escrow.holds.handlers import hold_funds
from workers.messages import HoldFunds
from workers.payment.orders.handlers import receive_orders


@contextmanager
def round_trips_of(engine):
    """Yield a list that gets an entry for each round trip that the engine's only session makes meanwhile."""
    with engine.connect() as connection:
        pgconn = connection.connection.driver_connection.pgconn
    sent = []
    with tempfile.TemporaryFile("w+", errors="replace") as trace:
        pgconn.trace(trace.fileno())
        pgconn.set_trace_flags(Trace.SUPPRESS_TIMESTAMPS)
        try:
            yield sent
        finally:
            pgconn.untrace()
        trace.seek(0)
        sent += re.findall(r"([^\t]*)\nB\t\d+\tReadyForQuery", trace.read())


@pytest.fixture
def worker(database_url):
    with database_engine(database_url, keeps_plans=False) as engine:
        yield engine


@pytest.fixture
def lookups(database_url):
    settings = load_settings(
        broker_url="amqp://nobody@127.0.0.1/", database_url=database_url, encryption_key=ENCRYPTION_KEY
    )
    engine = create_lookup_engine(settings, application_name="tests")
    yield engine
    engine.dispose()


def test_a_lone_order_takes_a_fixed_number_of_round_trips(harness, worker, lookups):
    with harness.engine.begin() as connection:
        ensure_own_keys(connection, harness.vault)
    published = []

    def confirm(messages, timeout_s):
        published.extend(messages)
        return [PublishOutcome.CONFIRMED] * len(messages)

    outbox = OutboxPublisher(
        worker,
        SimpleNamespace(publish=confirm),
        harness.keys.signer,
        timeout_seconds=1,
        day_seconds=DAY_SECONDS,
        now=lambda: datetime.now(UTC),
    )
    transactions = Transactions(worker, after_commit=outbox.publish_committed, grace_seconds=60)
    shop = harness.a_shop(prefix="LONE")
    order = order_paid(shop, order_data(bank_reference="LONE-1"))
    answers = Answers(lookups)

    with round_trips_of(lookups) as before_publishing:
        answers._read([[sent_of(order)]])
    with round_trips_of(worker) as payment:
        receive_orders(transactions, [order])
    [command] = published
    with round_trips_of(worker) as escrow:
        hold_funds(transactions, [HoldFunds.model_validate_json(command.body)], day_seconds=DAY_SECONDS)
    with round_trips_of(lookups) as last_poll:
        [[progress]] = answers._read([[sent_of(order)]])

    assert [answer.type for answer in progress.answers] == ["order.held"]
    assert harness.value("SELECT count(*) FROM outbox WHERE published_at IS NULL") == 0
    assert len(before_publishing + last_poll) == 3, last_poll
    assert len(payment) == 9, payment
    assert len(escrow) == 6, escrow


def test_refreshing_cached_keys_takes_one_round_trip_each(harness, worker):
    """
    The refresh must be cheap, because orders that arrive seconds apart each find the key cache
    expired.
    """
    with harness.engine.begin() as connection:
        ensure_own_keys(connection, harness.vault)
    keys = KeyStore(worker, harness.vault, cache_seconds=0)

    with round_trips_of(worker) as sent:
        keys.sender("shop", "acme")
        keys.signer()

    assert len(sent) == 2, sent


def test_marking_rows_as_published_leaves_the_sessions_next_commit_durable(worker):
    setting = text("SHOW synchronous_commit")
    with worker.begin() as connection:
        mark_published(connection, [0])
        assert connection.scalar(setting) == "off"
    poll(worker, lambda connection: mark_published(connection, [0]))
    assert poll(worker, lambda connection: connection.scalar(setting)) == "on"
