import time

import pytest

from infra.rabbitmq.messages import PublishOutcome, command_message
from infra.rabbitmq.publisher import Publisher
from tests.integration.infra.rabbitmq.rabbitmq_support import (
    DAY_SECONDS,
    Recorder,
    WorkerHarness,
    amqp,
    depth,
    read,
    wait_until,
)


@pytest.mark.parametrize("delay_ms", [1000, 1001, 2000, 4000])
def test_delayed_command_arrives_neither_early_nor_much_late(url: str, delay_ms: int) -> None:
    publisher = Publisher(url)
    message = command_message("escrow.release", "release_hold", b"{}", delay_ms=delay_ms)
    began = time.monotonic()
    assert publisher.publish([message]) == [PublishOutcome.CONFIRMED]
    sent = time.monotonic()
    read(url, "escrow.release")
    arrived = time.monotonic()
    publisher.close()
    assert arrived - began >= delay_ms / 1000
    assert arrived - sent < delay_ms / 1000 + 4  # rounding up, and the load of the machine


def test_command_delayed_by_a_protection_period_arrives_with_its_attempt_count(url: str) -> None:
    publisher = Publisher(url)
    period_ms = 3 * DAY_SECONDS * 1000
    began = time.monotonic()
    publisher.publish(
        [
            command_message(
                "escrow.release",
                "release_hold",
                b"{}",
                delay_ms=period_ms,
                attempt=1,
                day_seconds=DAY_SECONDS,
            )
        ]
    )
    publisher.close()
    recorder = Recorder()
    with WorkerHarness(url).on("escrow.release", recorder, actor_name="release_hold"):
        wait_until(lambda: recorder.done)
        waited = time.monotonic() - began
    assert 3 <= waited < 10
    assert recorder.done[0].attempt == 1


def test_delay_queue_does_not_jam_when_a_target_queue_is_missing(url: str) -> None:
    """
    Without an alternate exchange, about a hundred unroutable messages would block every other
    message in the delay queue.
    """
    publisher = Publisher(url)
    strays = [command_message("no.such.queue", "x", b"{}", delay_ms=1000) for _ in range(300)]
    assert set(publisher.publish(strays)) == {PublishOutcome.CONFIRMED}
    publisher.publish([command_message("escrow.release", "release_hold", b"{}", delay_ms=1000)])
    publisher.close()
    read(url, "escrow.release", timeout_s=10)
    wait_until(lambda: depth(url, "orphans") == 300)


def test_repeated_retries_are_not_dropped_as_a_dead_letter_cycle(url: str) -> None:
    """RabbitMQ drops a message that expires in the same queue twice, but each retry is a new message."""
    publisher = Publisher(url)
    for attempt in range(3):
        message = command_message("escrow.release", "release_hold", b"{}", delay_ms=1000, attempt=attempt)
        assert publisher.publish([message]) == [PublishOutcome.CONFIRMED]
        came = read(url, "escrow.release")
        assert came.headers.get("holdfast-attempt", 0) == attempt
    publisher.close()


def test_delay_queues_have_no_consumers(url: str) -> None:
    recorder = Recorder()
    with WorkerHarness(url).on("escrow.release", recorder, actor_name="release_hold") as harness:
        wait_until(lambda: harness.broker.ready)
        with amqp(url) as channel:
            for queue_name in ("delay.rung.1000", f"delay.{3 * DAY_SECONDS * 1000}"):
                assert channel.queue_declare(queue_name, passive=True).method.consumer_count == 0
