"""A shop that does not read its events delays no other, and its outbox backlog is bounded."""

import json
from collections.abc import Iterator
from dataclasses import dataclass, field
from types import SimpleNamespace
from typing import Any

import pika
import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from sqlalchemy import Engine, create_engine, text

from infra.crypto.signatures import Signer
from infra.messaging.outbox_publisher import OutboxPublisher
from infra.postgres.clock import DatabaseClock
from infra.rabbitmq import declaring
from infra.rabbitmq.connection import BrokerConnection
from infra.rabbitmq.messages import Outgoing, PublishOutcome
from infra.rabbitmq.publisher import Publisher
from tests.workflow_support.events import fresh
from workers.relay.loops import publish_commands, publish_events, tidy

MOST = 50
BACKLOG = 4_000


@dataclass
class RecordingPublisher:
    """A real publisher that notes what it was asked to publish."""

    publisher: Publisher
    asked: list[Outgoing] = field(default_factory=list)

    def publish(self, messages: list[Outgoing], **options: Any) -> list[PublishOutcome]:
        self.asked += messages
        return self.publisher.publish(messages, **options)

    def events_of(self, shop: str) -> int:
        return sum(message.routing_key.startswith(f"{shop}.") for message in self.asked)


@dataclass
class Relay:
    """The parts of a relay that publishing needs, and shops whose queues hold one message."""

    process: Any
    engine: Engine
    publisher: RecordingPublisher
    channel: Any

    def a_shop(self, *, full: bool) -> str:
        shop = fresh("shop")
        arguments = {"x-max-length": 1, "x-overflow": "reject-publish"} if full else {}
        self.channel.queue_declare(f"events.{shop}", arguments=arguments)
        self.channel.queue_bind(f"events.{shop}", "holdfast.events", f"{shop}.#")
        if full:
            self.channel.basic_publish("", f"events.{shop}", b"{}")
        return shop

    def add_events(self, shop: str, number: int, *, minutes_ago: int = 60) -> None:
        """Add events to the outbox, one per row."""
        with self.engine.begin() as connection:
            connection.execute(
                text("""
                    WITH told AS (
                        INSERT INTO events (event_id, shop_id, type, occurred_at, data)
                        SELECT gen_random_uuid(), :shop, 'order.held', moment, '{}'
                        FROM generate_series(1, :number) AS n, LATERAL (
                            SELECT clock_timestamp() - :minutes * interval '1 minute' + n * interval '1 ms'
                                AS moment) AS at
                        RETURNING event_id, occurred_at
                    )
                    INSERT INTO outbox (shop_id, type, event_ids, created_at, next_attempt_at)
                    SELECT :shop, 'order.held', ARRAY[event_id], occurred_at, occurred_at FROM told
                """),
                {"shop": shop, "number": number, "minutes": minutes_ago},
            )

    def waiting(self, shop: str) -> int:
        with self.engine.connect() as connection:
            return int(
                connection.execute(
                    text("SELECT count(*) FROM outbox WHERE shop_id = :shop AND published_at IS NULL"),
                    {"shop": shop},
                ).scalar_one()
            )

    def let_probes_be_due(self) -> None:
        with self.engine.begin() as connection:
            connection.execute(text("UPDATE full_queues SET probe_at = clock_timestamp()"))
            connection.execute(
                text("UPDATE outbox SET next_attempt_at = clock_timestamp() WHERE published_at IS NULL")
            )

    def received_event_ids(self, shop: str) -> set[str]:
        ids: set[str] = set()
        while True:
            method, _, body = self.channel.basic_get(f"events.{shop}", auto_ack=True)
            if method is None:
                return ids
            content = json.loads(body)
            ids |= {event["id"] for event in (content if isinstance(content, list) else [content]) if event}


@pytest.fixture
def relay(database_url: str, broker_url: str) -> Iterator[Relay]:
    declaring.apply(broker_url, 1)
    engine = create_engine(database_url.replace("postgresql://", "postgresql+psycopg://"))
    with engine.begin() as connection:
        connection.execute(text("TRUNCATE outbox, full_queues, set_aside_events"))
    counting = RecordingPublisher(Publisher(broker_url))
    signer = Signer([Ed25519PrivateKey.generate()])
    outbox = OutboxPublisher(
        engine,
        counting,  # type: ignore[arg-type]
        lambda: signer,
        now=DatabaseClock(engine, max_offset_seconds=30).now,
        timeout_seconds=30,
        day_seconds=1,
    )
    settings = SimpleNamespace(
        outbox_grace_seconds=1.0,
        outbox_max_rows_per_shop=MOST,
        outbox_retention_seconds=86_400,
        retain_traces_days=90,
    )
    connection = BrokerConnection(pika.URLParameters(broker_url))
    channel = connection.channel()
    yield Relay(
        SimpleNamespace(engine=engine, outbox=outbox, settings=settings),
        engine,
        counting,
        channel,
    )
    with engine.begin() as books:
        books.execute(text("TRUNCATE outbox, full_queues, set_aside_events"))
    connection.close()
    counting.publisher.close()
    engine.dispose()


def test_command_is_not_delayed_by_older_events_for_a_full_queue(relay: Relay) -> None:
    """Trying 4,000 rows for a full queue first would delay an approved withdrawal by about 15 s."""
    relay.add_events(relay.a_shop(full=True), BACKLOG)
    with relay.engine.begin() as connection:
        connection.execute(
            text("""
                INSERT INTO outbox (queue, command, arguments, created_at, next_attempt_at)
                VALUES ('escrow.hold', 'hold_funds', '{}', clock_timestamp(), clock_timestamp())
            """)
        )
    assert publish_commands(relay.process) == 1
    assert len(relay.publisher.asked) == 1


def test_full_queue_gets_one_probe_and_delays_no_other_shop(relay: Relay) -> None:
    full = relay.a_shop(full=True)
    reads = relay.a_shop(full=False)
    relay.add_events(full, BACKLOG)
    relay.add_events(reads, 10, minutes_ago=1)
    assert publish_events(relay.process) == 10
    assert relay.waiting(reads) == 0
    tried = relay.publisher.events_of(full)
    assert tried <= 100, "not even once each"
    for round_ in range(1, 4):
        relay.let_probes_be_due()
        publish_events(relay.process)
        publish_events(relay.process)
        assert relay.publisher.events_of(full) == tried + round_, "one probe, however many are due"
    assert relay.waiting(full) == BACKLOG


def test_shops_backlog_is_bounded_and_fully_delivered_when_it_reads(relay: Relay) -> None:
    shop = relay.a_shop(full=True)
    relay.add_events(shop, 400)
    publish_events(relay.process)
    tidy(relay.process)
    assert relay.waiting(shop) == MOST
    with relay.engine.connect() as connection:
        everything = {
            str(event_id)
            for event_id in connection.execute(
                text("SELECT event_id FROM events WHERE shop_id = :shop"), {"shop": shop}
            ).scalars()
        }
    relay.channel.queue_delete(f"events.{shop}")
    relay.channel.queue_declare(f"events.{shop}")
    relay.channel.queue_bind(f"events.{shop}", "holdfast.events", f"{shop}.#")
    for _ in range(20):
        relay.let_probes_be_due()
        publish_events(relay.process)
    assert relay.received_event_ids(shop) == everything
    assert relay.waiting(shop) == 0
    with relay.engine.connect() as connection:
        left = connection.execute(text("SELECT count(*) FROM set_aside_events")).scalar_one()
    assert left == 0
