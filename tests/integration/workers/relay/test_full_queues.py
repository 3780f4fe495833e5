"""A shop that does not read its events delays nobody, and what waits for it does not grow without bound."""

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
from infra.rabbitmq.messages import Outgoing, PublishOutcome
from infra.rabbitmq.publisher import Publisher
from tests.workflow_support.events import fresh
from workers.relay.loops import publish_commands, publish_events, tidy

MOST = 50
BACKLOG = 4_000


@dataclass
class Counting:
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
    """As much of a relay's process as publishing takes, and shops whose queues hold one message."""

    process: Any
    engine: Engine
    publisher: Counting
    channel: Any

    def a_shop(self, *, full: bool) -> str:
        shop = fresh("shop")
        arguments = {"x-max-length": 1, "x-overflow": "reject-publish"} if full else {}
        self.channel.queue_declare(f"events.{shop}", arguments=arguments)
        self.channel.queue_bind(f"events.{shop}", "holdfast.events", f"{shop}.#")
        if full:
            self.channel.basic_publish("", f"events.{shop}", b"{}")
        return shop

    def is_told(self, shop: str, number: int, *, minutes_ago: int = 60) -> None:
        """Have events wait in the outbox, one a row."""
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

    def heard(self, shop: str) -> set[str]:
        ids: set[str] = set()
        while True:
            method, _, body = self.channel.basic_get(f"events.{shop}", auto_ack=True)
            if method is None:
                return ids
            said = json.loads(body)
            ids |= {event["id"] for event in (said if isinstance(said, list) else [said]) if event}


@pytest.fixture
def relay(database_url: str, broker_url: str) -> Iterator[Relay]:
    declaring.apply(broker_url, 1)
    engine = create_engine(database_url.replace("postgresql://", "postgresql+psycopg://"))
    with engine.begin() as connection:
        connection.execute(text("TRUNCATE outbox, full_queues, set_aside_events"))
    counting = Counting(Publisher(broker_url))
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
    connection = pika.BlockingConnection(pika.URLParameters(broker_url))
    channel = connection.channel()
    channel.confirm_delivery()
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


def test_a_command_does_not_wait_for_a_full_queue_however_many_events_are_older(relay: Relay) -> None:
    """4,000 rows for a full queue made an approved withdrawal wait for 15 s."""
    relay.is_told(relay.a_shop(full=True), BACKLOG)
    with relay.engine.begin() as connection:
        connection.execute(
            text("""
                INSERT INTO outbox (queue, command, arguments, created_at, next_attempt_at)
                VALUES ('escrow.hold', 'hold_funds', '{}', clock_timestamp(), clock_timestamp())
            """)
        )
    assert publish_commands(relay.process) == 1
    assert len(relay.publisher.asked) == 1


def test_shops_take_turns_and_a_full_queue_is_probed_with_one_message(relay: Relay) -> None:
    full = relay.a_shop(full=True)
    reads = relay.a_shop(full=False)
    relay.is_told(full, BACKLOG)
    relay.is_told(reads, 10, minutes_ago=1)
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
    relay.is_told(shop, 400)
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
    assert relay.heard(shop) == everything
    assert relay.waiting(shop) == 0
    with relay.engine.connect() as connection:
        left = connection.execute(text("SELECT count(*) FROM set_aside_events")).scalar_one()
    assert left == 0
