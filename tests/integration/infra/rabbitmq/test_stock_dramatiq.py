"""The stock Dramatiq behaviours that our broker class exists to change, verified by running them."""

import json
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import dramatiq
import dramatiq.worker
import pika
import pytest
from dramatiq.brokers.rabbitmq import RabbitmqBroker
from dramatiq.errors import ConnectionClosed

from infra.rabbitmq.messages import command_message
from tests.integration.infra.rabbitmq.rabbitmq_support import (
    Recorder,
    WorkerHarness,
    amqp,
    broker_version,
    depth,
    memory_alarm,
    read,
    send,
    wait_until,
)

pytestmark = pytest.mark.release

ENVELOPE = {
    "queue_name": "stock",
    "actor_name": "work",
    "args": ["bad"],
    "kwargs": {},
    "options": {},
    "message_id": "1",
    "message_timestamp": 1,
}


@contextmanager
def _stock(url: str, done: list[str], **options: Any) -> Iterator[RabbitmqBroker]:
    broker = RabbitmqBroker(url=url, confirm_delivery=True)

    def work(what: str) -> None:
        if what == "fail":
            raise RuntimeError
        done.append(what)

    dramatiq.actor(work, broker=broker, queue_name="stock", actor_name="work", **options)
    broker.declare_queue("stock", ensure=True)
    worker = dramatiq.Worker(broker, worker_threads=1, worker_timeout=50)
    worker.start()
    try:
        yield broker
    finally:
        worker.stop(timeout=5000)
        broker.close()


def _left(url: str) -> int:
    return sum(depth(url, name) for name in ("stock", "stock.DQ", "stock.XQ"))


def test_stock_loses_a_message_whose_retry_cannot_be_published(fresh_url: str) -> None:
    """For Holdfast's behaviour, see test_message_is_not_acknowledged_if_its_retry_cannot_be_published."""
    tried = threading.Event()

    def fail(*_: Any, **__: Any) -> None:
        tried.set()
        raise ConnectionClosed(RuntimeError("the broker is away"))

    with _stock(fresh_url, []) as broker:
        enqueue = broker.enqueue
        # Before the message is there: its worker may be faster than the next line.
        broker.enqueue = fail  # type: ignore[method-assign]
        enqueue(broker.get_actor("work").message("fail"))
        assert tried.wait(20)
    assert _left(fresh_url) == 0


@pytest.mark.parametrize("poison", [{"options": None}, {"actor_name": ["work"]}], ids=["options", "actor"])
def test_stock_consumer_crashes_for_ever_on_one_malformed_envelope(
    fresh_url: str, poison: dict[str, Any], monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    """For Holdfast's behaviour, see test_any_external_payload_reaches_the_handler_only_as_bytes."""
    monkeypatch.setattr(dramatiq.worker, "CONSUMER_RESTART_DELAY_SECS", 0.05)
    done: list[str] = []
    with _stock(fresh_url, done):
        send(fresh_url, "", "stock", json.dumps(ENVELOPE | poison).encode())
        send(fresh_url, "", "stock", json.dumps(ENVELOPE | {"args": ["good"]}).encode())
        wait_until(lambda: caplog.text.count("Consumer encountered an unexpected error") >= 5)
    # It is still there, and stops the next consumer.
    wait_until(lambda: _left(fresh_url) >= 1)


def test_stock_lets_the_sender_disable_retries(fresh_url: str) -> None:
    """
    The sender sets the `max_retries` option in the message. Holdfast's broker class ignores options
    in messages.
    """
    done: list[str] = []
    with _stock(fresh_url, done):
        body = ENVELOPE | {"args": ["fail"], "options": {"max_retries": 0}}
        send(fresh_url, "", "stock", json.dumps(body).encode())
        wait_until(lambda: depth(fresh_url, "stock.XQ") == 1)


def test_stock_dramatiq_declares_its_dead_letter_queue_with_a_message_ttl(fresh_url: str) -> None:
    """
    Stock Dramatiq's dead letters expire, by default after seven days. For Holdfast's behaviour, see
    test_dead_letter_quarantine_and_orphan_queues_have_no_ttl_or_delivery_limit.
    """
    with _stock(fresh_url, []):
        pass
    with (
        amqp(fresh_url) as channel,
        pytest.raises(pika.exceptions.ChannelClosedByBroker, match="x-message-ttl"),
    ):
        channel.queue_declare("stock.XQ", durable=True)


@pytest.mark.filterwarnings("ignore::pytest.PytestUnhandledThreadExceptionWarning")  # it is the point
def test_stock_keeps_running_after_a_worker_thread_dies(
    fresh_url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """For Holdfast's behaviour, see test_dead_thread_ends_the_worker_with_exit_code_1."""
    died = threading.Event()

    def die(_self: object, _message: object) -> None:
        died.set()
        raise SystemExit

    monkeypatch.setattr(dramatiq.worker.WorkerThread, "process_message", die)
    done: list[str] = []
    with _stock(fresh_url, done) as broker:
        broker.get_actor("work").send("first")
        assert died.wait(20)
        broker.get_actor("work").send("second")
        wait_until(lambda: depth(fresh_url, "stock") == 0)
        assert done == [], "taken, and nobody works on it"


@pytest.fixture
def short_consumer_timeout(test_servers: Any) -> Iterator[float]:
    """A broker that closes a channel whose messages stay unacknowledged for a second."""
    node = test_servers.rabbitmq
    node._evaluate(
        "application:set_env(rabbit, consumer_timeout, 1000),"
        "application:set_env(rabbit, channel_tick_interval, 200), ok."
    )
    yield 1.0
    node._evaluate(
        "application:set_env(rabbit, consumer_timeout, 1800000),"
        "application:set_env(rabbit, channel_tick_interval, 60000), ok."
    )


@pytest.mark.usefixtures("short_consumer_timeout")
def test_holdfast_command_delayed_beyond_the_consumer_timeout_arrives_once_and_on_time(url: str) -> None:
    recorder = Recorder()
    with WorkerHarness(url).on("escrow.release", recorder, actor_name="release_hold") as harness:
        wait_until(lambda: harness.broker.ready)
        began = time.monotonic()
        harness.publisher.publish([command_message("escrow.release", "release_hold", b"{}", delay_ms=4000)])
        wait_until(lambda: recorder.done)
        assert 4 <= time.monotonic() - began < 2 * 4, "it has waited once"
        assert not recorder.done[0].redelivered
    assert len(recorder.done) == 1
    assert depth(url, "escrow.release") == 0


@pytest.mark.usefixtures("short_consumer_timeout")
def test_stock_delay_exceeding_the_consumer_timeout_closes_its_channel(
    fresh_url: str, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    """
    Stock Dramatiq keeps a delayed message unacknowledged in the worker for the whole delay. From
    RabbitMQ 4.3 on, the channel stays open, because Dramatiq's classic queues no longer have a
    consumer timeout.
    """
    monkeypatch.setattr(dramatiq.worker, "CONSUMER_RESTART_DELAY_SECS", 0.05)
    done: list[str] = []
    timed_out = "delivery acknowledgement on channel"
    with _stock(fresh_url, done) as broker:
        broker.get_actor("work").send_with_options(args=("late",), delay=10_000)
        if broker_version(fresh_url) < (4, 3):
            wait_until(lambda: timed_out in caplog.text.lower())
        else:
            wait_until(lambda: done == ["late"])
            assert timed_out not in caplog.text.lower()


def test_stock_lets_the_sender_write_into_any_queue(fresh_url: str) -> None:
    """
    The sender sets the `pipe_target` option in the message. Holdfast's broker class ignores options
    in messages.
    """
    with _stock(fresh_url, []) as broker:
        broker.declare_queue("victim", ensure=True)
        target = ENVELOPE | {"queue_name": "victim", "actor_name": "anything", "args": ["forged"]}
        body = ENVELOPE | {"args": ["good"], "options": {"pipe_target": target}}
        send(fresh_url, "", "stock", json.dumps(body).encode())
        # It came into that queue, whose worker has no actor of that name.
        assert json.loads(read(fresh_url, "victim.XQ").body)["args"][0] == "forged"


class _RetriesAfterAck(dramatiq.Middleware):
    """
    Holds a retry back until the first attempt is acknowledged.

    Stock Dramatiq sends that ack on the channel of the queue that the message names, where its tag may be the
    retry's.
    """

    def __init__(self) -> None:
        self._acknowledged = threading.Event()

    def after_ack(self, _broker: dramatiq.Broker, _message: Any) -> None:
        self._acknowledged.set()

    def before_enqueue(self, _broker: dramatiq.Broker, _message: Any, delay: int | None) -> None:
        assert delay is not None or self._acknowledged.wait(20)


def test_stock_dramatiq_lets_the_sender_choose_the_retry_queue(fresh_url: str) -> None:
    """
    The sender puts another `queue_name` in the message. Holdfast's broker class always retries on
    the queue that delivered the message.
    """
    with _stock(fresh_url, [], max_retries=1, min_backoff=1) as broker:
        broker.add_middleware(_RetriesAfterAck())
        broker.declare_queue("victim", ensure=True)
        with amqp(fresh_url) as channel:
            wait_until(lambda: channel.queue_declare("victim", passive=True).method.consumer_count)
        body = ENVELOPE | {"args": ["fail"], "queue_name": "victim"}
        send(fresh_url, "", "stock", json.dumps(body).encode())
        wait_until(lambda: depth(fresh_url, "victim.XQ") == 1)


def test_stock_dead_letters_an_undecodable_message_without_a_reason(
    fresh_url: str,
) -> None:
    """
    For Holdfast's behaviour, see test_any_external_payload_reaches_the_handler_only_as_bytes and
    test_dead_letter_keeps_the_message_and_records_the_reason.
    """
    with _stock(fresh_url, []):
        send(fresh_url, "", "stock", b"\xff not JSON")
        came = read(fresh_url, "stock.XQ")
    assert came.body == b"\xff not JSON"
    # What the broker itself adds; 3.13 and newer tell of the last death, too.
    deaths = ("first", "last") if broker_version(fresh_url) >= (3, 13) else ("first",)
    of_each = {f"x-{which}-death-{what}" for which in deaths for what in ("exchange", "queue", "reason")}
    assert set(came.headers) == {"x-death", *of_each}


def test_stock_publish_hangs_while_the_broker_blocks_connections(fresh_url: str, test_servers: Any) -> None:
    """For Holdfast's behaviour, see test_a_memory_alarm_does_not_hang_a_publish."""
    broker = RabbitmqBroker(url=fresh_url, confirm_delivery=True)
    dramatiq.actor(lambda: None, broker=broker, queue_name="stock", actor_name="work")
    broker.declare_queue("stock", ensure=True)
    publishing = threading.Thread(target=broker.get_actor("work").send)
    with memory_alarm(test_servers.rabbitmq):
        publishing.start()
        publishing.join(2)
        assert publishing.is_alive()
    publishing.join(20)
    assert not publishing.is_alive()
    broker.close()


def test_stock_redeclares_a_deleted_queue_with_lossy_settings(
    fresh_url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """
    For Holdfast's behaviour, see
    test_consumer_detects_a_deleted_queue_and_resumes_when_it_is_redeclared.
    """
    monkeypatch.setattr(dramatiq.worker, "CONSUMER_RESTART_DELAY_SECS", 0.05)
    with _stock(fresh_url, []), amqp(fresh_url) as channel:
        channel.queue_delete("stock")
        wait_until(lambda: _exists(fresh_url, "stock"))
    lossy = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "stock.XQ"}
    with amqp(fresh_url) as channel:
        # Accepted, so these are its settings: one replica, at-most-once dead letters, no delivery limit.
        channel.queue_declare("stock", durable=True, arguments=lossy)


def _exists(url: str, queue_name: str) -> bool:
    try:
        depth(url, queue_name)
    except pika.exceptions.ChannelClosedByBroker:
        return False
    return True
