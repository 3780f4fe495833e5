"""The relay catches up after a day of downtime."""

import json
import time
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import timedelta
from types import SimpleNamespace
from typing import Any

import pika
import pytest
from sqlalchemy import create_engine, text
from structlog.testing import capture_logs

from accounting.journal.unit_of_work import Transactions
from infra.messaging.outbox import delete_published
from infra.messaging.outbox_publisher import OutboxPublisher
from infra.postgres.clock import DatabaseClock
from infra.rabbitmq import declaring
from infra.rabbitmq.connection import BrokerConnection
from infra.rabbitmq.publisher import Publisher
from workers.messages import CollectReturns
from workers.relay.loops import publish_commands

ROWS = 1_500  # More than the relay takes at once.


@contextmanager
def a_relay(database_url: str, broker_url: str) -> Iterator[Any]:
    """The parts of a relay that publishing left-over commands needs."""
    declaring.apply(broker_url, 1)
    engine = create_engine(database_url.replace("postgresql://", "postgresql+psycopg://"))
    publisher = Publisher(broker_url)
    outbox = OutboxPublisher(
        engine,
        publisher,
        lambda: (_ for _ in ()).throw(AssertionError),
        now=DatabaseClock(engine, max_offset_seconds=30).now,
        timeout_seconds=30,
        day_seconds=1,
    )
    try:
        yield SimpleNamespace(
            engine=engine, outbox=outbox, settings=SimpleNamespace(outbox_grace_seconds=1.0)
        )
    finally:
        publisher.close()
        engine.dispose()


def read_all(broker_url: str, queue: str, count: int) -> list[bytes]:
    connection = BrokerConnection(pika.URLParameters(broker_url))
    try:
        channel = connection.channel()
        channel.basic_qos(prefetch_count=500)
        bodies = []
        channel.consume(queue)
        while len(bodies) < count:
            received = channel.take(20)
            assert received is not None, f"{len(bodies)} of {count} came"
            channel.basic_ack(received.tag)
            bodies.append(received.body)
        return bodies
    finally:
        connection.close()


def test_day_old_outbox_backlog_is_published_once_oldest_first(database_url: str, broker_url: str) -> None:
    with a_relay(database_url, broker_url) as relay:
        with relay.engine.begin() as connection:
            connection.execute(
                text("""
                    INSERT INTO outbox (queue, command, arguments, created_at, next_attempt_at)
                    SELECT 'escrow.hold', 'hold_funds', json_build_object('number', number), due, due
                    FROM generate_series(1, :rows) AS number,
                         LATERAL (SELECT clock_timestamp() - interval '1 day'
                                         + number * interval '50 seconds' AS due) AS times
                """),
                {"rows": ROWS},
            )
        published = 0
        while count := publish_commands(relay):
            published += count
        assert published == ROWS
        numbers = [json.loads(body)["number"] for body in read_all(broker_url, "escrow.hold", ROWS)]
        assert numbers == list(range(1, ROWS + 1))
        with relay.engine.begin() as connection:
            assert delete_published(connection, retention_seconds=0, limit=ROWS + 1) == ROWS


@pytest.mark.parametrize("left_seconds", [-3_600, 4])
def test_timer_delayed_by_an_outage_fires_at_its_original_time(
    database_url: str, broker_url: str, left_seconds: int
) -> None:
    """Waiting the whole delay again after the outage would make money withdrawable hours late."""
    delay = timedelta(days=5)
    with a_relay(database_url, broker_url) as relay:
        nobody_publishes = Transactions(relay.engine, after_commit=lambda _rows: None, grace_seconds=0)
        with nobody_publishes.begin() as work:
            work.command("escrow.release", CollectReturns(), delay_ms=delay // timedelta(milliseconds=1))
        with relay.engine.begin() as connection:
            due = connection.execute(
                text("""
                    UPDATE outbox SET created_at = clock_timestamp() - :waited
                    WHERE published_at IS NULL RETURNING created_at + :delay
                """),
                {"waited": delay - timedelta(seconds=left_seconds), "delay": delay},
            ).scalar_one()
        assert publish_commands(relay) == 1
        began = time.monotonic()
        read_all(broker_url, "escrow.release", 1)
        with relay.engine.begin() as connection:
            late = connection.execute(text("SELECT clock_timestamp() - :due"), {"due": due}).scalar_one()
    assert late >= timedelta(0), "early by any amount is early"
    # The lanes' whole second, and the load of the machine.
    assert time.monotonic() - began < max(0, left_seconds) + 10


def test_unpublishable_outbox_row_does_not_block_the_others(database_url: str, broker_url: str) -> None:
    """
    A row is unpublishable if, for example, its delay is too long. The oldest row is read first, so
    such a row could otherwise block all later ones.
    """
    with a_relay(database_url, broker_url) as relay:
        with relay.engine.begin() as connection:
            connection.execute(
                text("""
                    INSERT INTO outbox (queue, command, arguments, delay_ms, created_at, next_attempt_at)
                    SELECT 'escrow.hold', 'hold_funds', '{}', delay,
                           clock_timestamp() + seconds * interval '1 second',
                           clock_timestamp() - interval '1 hour' + seconds * interval '1 second'
                    FROM (VALUES (31 * 86400000::bigint, 1), (0, 2)) AS row(delay, seconds)
                """)
            )
        with capture_logs() as logged:
            assert publish_commands(relay) == 1
        assert [line["event"] for line in logged if line["log_level"] == "error"] == ["outbox_row_unsayable"]
        with relay.engine.begin() as connection:
            left = connection.execute(
                text("""
                    SELECT attempts, next_attempt_at > clock_timestamp() AS waits FROM outbox
                    WHERE published_at IS NULL
                """)
            ).one()
            connection.execute(text("DELETE FROM outbox"))
        assert len(read_all(broker_url, "escrow.hold", 1)) == 1
    assert left.attempts == 1, "it is tried again, later each time"
    assert left.waits is True, "it is tried again, later each time"
