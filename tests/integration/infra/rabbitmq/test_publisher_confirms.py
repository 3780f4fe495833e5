import threading
import time
from decimal import Decimal
from typing import Any

import pytest

from infra.rabbitmq.messages import Outgoing, PublishOutcome, command_message
from infra.rabbitmq.publisher import Publisher, PublisherClosed, UnencodableMessage
from tests.integration.infra.rabbitmq.rabbitmq_support import (
    Cable,
    amqp,
    depth,
    memory_alarm,
    read,
    wait_until,
)

# Seconds: below the time-out of a publish that names none, with room for a busy machine.
SOONER_THAN_BY_DEFAULT = 8
GOOD = command_message("escrow.hold", "hold_funds", b"{}")
LOST = Outgoing("", "no.such.queue", b"{}")


def test_batch_publish_returns_confirmed_or_unroutable_for_each_message_in_order(url: str) -> None:
    publisher = Publisher(url)
    outcomes = publisher.publish([GOOD, LOST, GOOD, LOST, LOST, GOOD])
    publisher.close()
    confirmed = PublishOutcome.CONFIRMED
    unroutable = PublishOutcome.UNROUTABLE
    assert outcomes == [confirmed, unroutable, confirmed, unroutable, unroutable, confirmed]
    assert depth(url, "escrow.hold") == 3


def test_full_queue_refuses_a_publish_without_affecting_other_queues(url: str) -> None:
    with amqp(url) as channel:
        channel.queue_declare(
            "events.full",
            durable=True,
            arguments={"x-queue-type": "quorum", "x-max-length": 1, "x-overflow": "reject-publish"},
        )
    publisher = Publisher(url)
    for _ in range(20):  # a quorum queue notices with a delay that it is full
        outcomes = publisher.publish([Outgoing("", "events.full", b"{}"), GOOD])
        assert outcomes[1] is PublishOutcome.CONFIRMED
        if outcomes[0] is PublishOutcome.REFUSED:
            break
    publisher.close()
    assert outcomes[0] is PublishOutcome.REFUSED


def test_many_more_messages_than_the_window_are_all_confirmed(url: str) -> None:
    publisher = Publisher(url, window=16)
    outcomes = publisher.publish([GOOD] * 1000, timeout_s=120)
    publisher.close()
    assert set(outcomes) == {PublishOutcome.CONFIRMED}
    assert depth(url, "escrow.hold") == 1000


def test_concurrent_publishes_from_many_threads_are_all_confirmed(url: str) -> None:
    publisher = Publisher(url)
    outcomes: list[PublishOutcome] = []
    threads = [
        threading.Thread(target=lambda: outcomes.extend(publisher.publish([GOOD] * 50))) for _ in range(8)
    ]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    publisher.close()
    assert outcomes == [PublishOutcome.CONFIRMED] * 400
    assert depth(url, "escrow.hold") == 400


def test_unencodable_message_is_an_error_and_is_not_retried(url: str) -> None:
    publisher = Publisher(url)
    with pytest.raises(UnencodableMessage):
        publisher.publish([Outgoing("", "escrow.hold", b"{}", headers={"h": Decimal(10**30)})])
    assert publisher.publish([GOOD]) == [PublishOutcome.CONFIRMED]
    publisher.close()


def test_publish_to_an_unavailable_broker_returns_unknown_at_the_timeout(url: str) -> None:
    with Cable(url) as cable:
        cable.unplug()
        publisher = Publisher(cable.url)
        began = time.monotonic()
        assert publisher.publish([GOOD], timeout_s=0.5) == [PublishOutcome.UNKNOWN]
        assert time.monotonic() - began < SOONER_THAN_BY_DEFAULT
        cable.plugged = True
        assert publisher.publish([GOOD]) == [PublishOutcome.CONFIRMED]
        publisher.close()
    assert depth(url, "escrow.hold") == 1, "what its caller gave up before it was sent is not sent later"


def test_publish_to_a_silent_broker_returns_unknown_at_the_timeout(url: str) -> None:
    with Cable(url) as cable:
        publisher = Publisher(cable.url)
        assert publisher.publish([GOOD]) == [PublishOutcome.CONFIRMED]
        cable.silent = True
        began = time.monotonic()
        assert publisher.publish([GOOD], timeout_s=0.5) == [PublishOutcome.UNKNOWN]
        assert time.monotonic() - began < SOONER_THAN_BY_DEFAULT
        cable.silent = False
        assert publisher.publish([GOOD]) == [PublishOutcome.CONFIRMED]
        publisher.close()


def test_after_a_cut_connection_each_message_is_confirmed_or_unknown(url: str) -> None:
    with Cable(url) as cable:
        publisher = Publisher(cable.url, window=64)
        outcomes: list[PublishOutcome] = []
        publishing = threading.Thread(target=lambda: outcomes.extend(publisher.publish([GOOD] * 5000)))
        publishing.start()
        wait_until(lambda: depth(url, "escrow.hold") > 0)
        cable.cut()
        publishing.join()
        publisher.close()
    confirmed = outcomes.count(PublishOutcome.CONFIRMED)
    assert confirmed + outcomes.count(PublishOutcome.UNKNOWN) == 5000
    wait_until(lambda: depth(url, "escrow.hold") >= confirmed)
    assert depth(url, "escrow.hold") <= 5000


def test_a_memory_alarm_does_not_hang_a_publish(url: str, test_servers: Any) -> None:
    """Stock Dramatiq's confirmed publish waits for as long as the broker blocks the connection."""
    publisher = Publisher(url)
    assert publisher.publish([GOOD]) == [PublishOutcome.CONFIRMED]
    with memory_alarm(test_servers.rabbitmq):
        began = time.monotonic()
        assert publisher.publish([GOOD], timeout_s=0.5) == [PublishOutcome.UNKNOWN]
        wait_until(lambda: not publisher.connected)
        assert publisher.publish([GOOD], timeout_s=0.5) == [PublishOutcome.UNKNOWN]
        assert time.monotonic() - began < SOONER_THAN_BY_DEFAULT
    wait_until(lambda: publisher.connected)
    assert publisher.publish([GOOD]) == [PublishOutcome.CONFIRMED]
    publisher.close()


def test_published_command_keeps_its_body_type_and_attempt(url: str) -> None:
    publisher = Publisher(url)
    publisher.publish([command_message("escrow.hold", "hold_funds", b'{"a":1}', attempt=2)])
    publisher.close()
    message = read(url, "escrow.hold")
    assert (message.body, message.type) == (b'{"a":1}', "hold_funds")
    assert message.headers["holdfast-attempt"] == 2


def test_publishing_after_close_raises_an_error(url: str) -> None:
    publisher = Publisher(url)
    publisher.close()
    publisher.close()
    with pytest.raises(PublisherClosed):
        publisher.publish([GOOD])
