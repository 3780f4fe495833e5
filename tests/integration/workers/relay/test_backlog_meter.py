"""The relay counts the events in inbound queues, although the broker knows only their messages."""

import time
from contextlib import closing
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace

import pytest
from sqlalchemy import event, text

from holdfast.monitoring.backlog import read_backlogs
from infra.rabbitmq import declaring
from infra.rabbitmq.queue_depth import UNKNOWN_DEPTH, QueueDepth
from infra.rabbitmq.topology import KEPT_FOR_A_DAY, PAYMENT_INTAKE, RETAINED_QUEUES
from tests.workflow_support.child_processes import wait_until
from tests.workflow_support.outsider import BATCH, Amqp, Message, now
from workers.relay import backlog_meter
from workers.relay.backlog_meter import BacklogMeter

ORDER = (
    f'{{"specversion":"1.0","id":"e","source":"/shops/a","type":"order.paid","time":"{now()}","data":{{}}}}'
)


class Site:
    """A broker without workers, and a relay's meter whose clock the test can advance."""

    def __init__(self, url, engine, amqp):
        self._url = url
        self._engine = engine
        self._amqp = amqp
        self._messages = 0
        self.ahead = timedelta(0)
        self.start_relay()

    def start_relay(self, *, has_stream=True):
        settings = SimpleNamespace(
            broker_url=self._url,
            sweep_seconds=5,
            broker_streams=True,
            keep_inbound=has_stream,
            keep_inbound_seconds=KEPT_FOR_A_DAY.age_seconds,
            keep_inbound_bytes=KEPT_FOR_A_DAY.max_bytes,
        )
        self.meter = BacklogMeter(settings, self._engine, lambda: datetime.now(UTC) + self.ahead)

    def send(self, orders, *, signed_at=None, body=None):
        headers = {"webhook-timestamp": signed_at or str(int(time.time()))}
        batch = body or f"[{','.join([ORDER] * orders)}]".encode()
        self._amqp.publish(Message(batch, "order.paid", headers, BATCH))
        self._messages += 1

    def consume(self):
        message = self._amqp.channel.basic_get(PAYMENT_INTAKE)
        self._amqp.channel.basic_ack(message.delivery_tag)
        self._messages -= 1

    def measure(self):
        depth = QueueDepth(self._url)
        wait_until(lambda: depth(PAYMENT_INTAKE) == self._messages)
        self.meter.note(depth.of_all(RETAINED_QUEUES))
        self.meter.run_once()
        return self.backlog()

    def backlog(self):
        with self._engine.connect() as connection:
            return next(backlog for backlog in read_backlogs(connection) if backlog.pool == "payment")


@pytest.fixture
def site(engine, make_vhost):
    url = make_vhost()
    declaring.apply(url, 1)
    with closing(Amqp(url)) as amqp:
        yield Site(url, engine, amqp)


def test_orders_are_counted_as_they_arrive_and_leave(site, monkeypatch):
    assert site.measure().items == 0
    site.send(200)
    site.send(50)
    assert site.measure().items == 250
    site.send(1, body=b"junk", signed_at="9" * 30)
    assert site.measure().items == 251
    site.consume()
    assert site.measure().items == 51

    site.start_relay()
    monkeypatch.setattr(backlog_meter, "_MESSAGES_A_ROUND", 2)
    site.measure()
    assert site.measure().items == 51, "a new relay catches up in several rounds"
    site.start_relay(has_stream=False)
    assert site.measure().items == 2, "without the stream, a message counts as one event"
    site.consume()
    site.consume()
    assert site.measure().items == 0


def test_age_follows_the_oldest_message_despite_a_wrong_sender_clock(site):
    site.ahead = timedelta(seconds=-600)
    site.measure()
    site.send(1, signed_at="1")
    site.ahead = timedelta(0)
    assert 600 <= site.measure().oldest_seconds < 700
    site.send(1, signed_at="1")
    site.consume()
    assert site.measure().oldest_seconds < 100


def test_count_outlasts_a_failed_look_until_it_expires(site, engine):
    site.send(7)
    site.measure()
    site.meter.note(lambda _queue: UNKNOWN_DEPTH)
    site.meter.run_once()
    assert site.backlog().items == 7
    with engine.begin() as connection:
        connection.execute(text("UPDATE queue_backlogs SET expires_at = now()"))
    assert site.backlog().items == 0


def test_idle_meter_uses_neither_the_database_nor_the_broker(engine):
    unreachable = SimpleNamespace(
        broker_url=None,
        sweep_seconds=5,
        broker_streams=True,
        keep_inbound=True,
        keep_inbound_seconds=1,
        keep_inbound_bytes=1,
    )
    meter = BacklogMeter(unreachable, engine, lambda: datetime.now(UTC))
    statements = []

    def record(_connection, _cursor, statement, *_):
        statements.append(statement)

    event.listen(engine, "before_cursor_execute", record)
    for _ in range(3):
        meter.note(lambda _queue: 0)
        meter.run_once()
    event.remove(engine, "before_cursor_execute", record)
    assert len(statements) == 1, "only the first round clears what an earlier relay has left"
