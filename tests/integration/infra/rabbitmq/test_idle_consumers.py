"""An idle consumer blocks for a long time, but wakes for a delivery, a stop, or leaving its queue."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest

from tests.integration.infra.rabbitmq.rabbitmq_support import WorkerHarness, send_commands, wait_until

QUEUE = "escrow.hold"
TIMEOUT_SECONDS = 30


@pytest.fixture
def idle(url):
    """Yield a broker, its consumer, and a function that calls the consumer once in the background."""
    harness = WorkerHarness(url).on(QUEUE, list, actor_name="hold_funds")
    harness.broker.empty_wait_seconds = 2 * TIMEOUT_SECONDS
    with (
        closing(harness.publisher),
        closing(harness.broker.consume(QUEUE, timeout=0)) as consumer,
        ThreadPoolExecutor(1) as thread,
    ):
        yield harness.broker, consumer, lambda: thread.submit(next, consumer)


def test_delivery_wakes_an_idle_consumer_which_then_polls_briefly(url, idle):
    _, consumer, call = idle
    first = call()
    wait_until(lambda: consumer.connected)
    send_commands(url, b"first")
    assert [delivery.body for delivery in first.result(TIMEOUT_SECONDS).batch.deliveries] == [b"first"]
    assert call().result(TIMEOUT_SECONDS) is None


def test_stopping_wakes_an_idle_consumer(idle):
    broker, consumer, call = idle
    waiting = call()
    wait_until(lambda: consumer.connected)
    broker.stop()
    assert waiting.result(TIMEOUT_SECONDS) is None
