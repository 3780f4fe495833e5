"""A message whose retry or dead-letter route is unavailable blocks only its own queue."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import Any
from urllib.parse import quote, urlsplit

import httpx
import pytest
from prometheus_client import REGISTRY
from structlog.testing import capture_logs

from infra.messaging.quarantine import QuarantineUnavailable, quarantine_message
from infra.rabbitmq import consumer as consumer_module
from infra.rabbitmq import declaring, exchange_channel
from infra.rabbitmq.messages import Delivery, PublishOutcome
from infra.rabbitmq.topology import Drift
from tests.integration.infra.rabbitmq.rabbitmq_support import (
    DAY_SECONDS,
    Poison,
    Recorder,
    TryLater,
    WorkerHarness,
    amqp,
    depth,
    read,
    send,
    wait_until,
)

pytestmark = pytest.mark.release


@pytest.fixture(autouse=True)
def _short_retry_delays(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(exchange_channel, "RECHECK_SECONDS", 0.2)
    monkeypatch.setattr("infra.rabbitmq.batches.MAX_BACK_OFF_SECONDS", 0.5)


def failing_with(error: type[Exception]) -> Recorder:
    """Return a handler that raises `error` for bodies that begin with `bad`."""

    def behave(deliveries: Sequence[Delivery]) -> None:
        if any(delivery.body.startswith(b"bad") for delivery in deliveries):
            raise error

    return Recorder(behave)


def command(url: str, queue: str, *bodies: bytes) -> None:
    send(url, "holdfast.deliver", queue, *bodies, type="do")


def is_blocked(queue: str, waits_for: str, because: str) -> bool:
    labels = {"queue": queue, "waits_for": waits_for, "because": because}
    return REGISTRY.get_sample_value("holdfast_queue_waits", labels) == 1


def missing(url: str) -> set[str]:
    return {
        finding.name
        for finding in declaring.verify(url, DAY_SECONDS)
        if finding.drift in {Drift.MISSING_QUEUE, Drift.MISSING_EXCHANGE}
    }


def test_missing_dead_letter_queue_blocks_only_its_own_work_queue(
    url: str,
) -> None:
    """Once the dead-letter queue exists again, the message reaches it exactly once."""
    stuck = failing_with(Poison)
    healthy = Recorder()
    with amqp(url) as channel:
        channel.queue_delete("payment.match.XQ")
    harness = (
        WorkerHarness(url)
        .on("payment.match", stuck, actor_name="do")
        .on("payment.intake", healthy, external=True)
    )
    with capture_logs() as logs, harness:
        command(url, "payment.match", b"bad")
        wait_until(lambda: "waits for" in (harness.broker.unready_because or ""))
        assert harness.broker.unready_because == "payment.match waits for payment.match.XQ (unroutable)"
        wait_until(lambda: is_blocked("payment.match", "payment.match.XQ", "unroutable"))
        assert missing(url) == {"payment.match.XQ"}
        assert harness.broker.availability.open
        command(url, "payment.match", b"behind it")
        for number in range(6):
            body = str(number).encode()
            send(url, "holdfast.inbound", "order.paid", body)
            wait_until(lambda body=body: body in healthy.bodies)
        assert stuck.bodies == []
        declaring.apply(url, DAY_SECONDS)
        assert read(url, "payment.match.XQ").body == b"bad"
        wait_until(lambda: stuck.bodies == [b"behind it"])
        wait_until(lambda: harness.broker.ready)
    assert not is_blocked("payment.match", "payment.match.XQ", "unroutable")
    assert depth(url, "payment.match") == 0
    assert depth(url, "payment.match.XQ") == 0
    emitted = [line for line in logs if line["event"] == "queue_waits"]
    assert [(line["queue"], line["waits_for"], line["because"]) for line in emitted] == [
        ("payment.match", "payment.match.XQ", "unroutable")
    ]
    assert [line["queue"] for line in logs if line["event"] == "queue_goes_on"] == ["payment.match"]
    assert sum(delivery.body == b"bad" for batch in stuck.batches for delivery in batch) == 1, (
        "not tried again"
    )


def test_more_blocked_queues_than_threads_do_not_stall_other_queues(url: str) -> None:
    lost = ("payment.match", "escrow.hold", "escrow.release")
    healthy = Recorder()
    harness = WorkerHarness(url, threads=2).on("payment.intake", healthy, external=True)
    for queue in lost:
        harness.on(queue, failing_with(Poison), actor_name=f"do.{queue}")
    with amqp(url) as channel:
        for queue in lost:
            channel.queue_delete(f"{queue}.XQ")
    with harness:
        for queue in lost:
            send(url, "holdfast.deliver", queue, b"bad", type=f"do.{queue}")
        wait_until(lambda: all(queue in (harness.broker.unready_because or "") for queue in lost))
        send(url, "holdfast.inbound", "order.paid", b"order")
        wait_until(lambda: healthy.bodies == [b"order"])
        declaring.apply(url, DAY_SECONDS)
        assert [read(url, f"{queue}.XQ").body for queue in lost] == [b"bad"] * 3
        wait_until(lambda: harness.broker.ready)
    assert [depth(url, f"{queue}.XQ") for queue in lost] == [0, 0, 0]


@pytest.fixture
def limit_length(test_servers: Any, url: str) -> Callable[[str], Any]:
    """Return a context manager that limits a queue's length by a policy, so that it rejects publishes."""
    vhost = quote(urlsplit(url).path[1:], safe="")
    policy = f"{test_servers.rabbitmq.management_url}/api/policies/{vhost}/bounded"

    @contextmanager
    def bound(queue: str) -> Iterator[None]:
        body = {
            "pattern": f"^{queue}$",
            "definition": {"max-length": 1, "overflow": "reject-publish"},
            "apply-to": "queues",
        }
        httpx.put(policy, json=body, trust_env=False).raise_for_status()
        try:
            yield
        finally:
            httpx.delete(policy, trust_env=False).raise_for_status()

    return bound


def test_a_full_dead_letter_queue_stops_its_own_queue_only(
    url: str, limit_length: Callable[[str], Any]
) -> None:
    stuck = failing_with(Poison)
    healthy = Recorder()
    harness = (
        WorkerHarness(url)
        .on("payment.match", stuck, actor_name="do")
        .on("payment.intake", healthy, external=True)
    )
    with limit_length("payment.match.XQ"), harness:
        sent: list[bytes] = []

        def waits_full() -> bool:
            if is_blocked("payment.match", "payment.match.XQ", "refused"):
                return True
            sent.append(b"bad %d" % len(sent))
            command(url, "payment.match", sent[-1])
            return False

        wait_until(waits_full)
        send(url, "holdfast.inbound", "order.paid", b"order")
        wait_until(lambda: healthy.bodies == [b"order"])
        arrived = []
        # What a relay does: it takes dead letters out, and there is room again.
        while len(arrived) < len(sent):
            arrived.append(read(url, "payment.match.XQ").body)
        wait_until(lambda: harness.broker.ready)
        assert sorted(arrived) == sorted(sent)
    assert depth(url, "payment.match") == 0
    assert depth(url, "payment.match.XQ") == 0


def test_a_missing_retry_exchange_stops_its_own_queue_only(url: str) -> None:
    """
    The test deletes the exchange for the shortest delay, which a first retry (1 to 2 seconds) has
    to use.
    """
    stuck = failing_with(TryLater)
    healthy = Recorder()
    with amqp(url) as channel:
        channel.exchange_delete("holdfast.delay.rung.0")
    harness = (
        WorkerHarness(url)
        .on("payment.match", stuck, actor_name="do")
        .on("payment.intake", healthy, external=True)
    )
    with harness:
        command(url, "payment.match", b"bad")
        wait_until(lambda: is_blocked("payment.match", "holdfast.delay.rung.0", "missing"))
        assert "holdfast.delay.rung.0" in missing(url)
        send(url, "holdfast.inbound", "order.paid", b"order")
        wait_until(lambda: healthy.bodies == [b"order"])
        declaring.apply(url, DAY_SECONDS)
        wait_until(lambda: harness.broker.ready)
        wait_until(lambda: any(delivery.attempt == 1 for batch in stuck.batches for delivery in batch))


def test_missing_quarantine_queue_blocks_only_the_messages_own_queue(url: str) -> None:
    healthy = Recorder()
    harness = WorkerHarness(url)

    def admit(deliveries: Sequence[Delivery]) -> None:
        copies = [quarantine_message(delivery, "bad_signature", "none") for delivery in deliveries]
        for copy, outcome in zip(copies, harness.publisher.publish(copies), strict=True):
            if outcome is not PublishOutcome.CONFIRMED:
                raise QuarantineUnavailable(copy, outcome)

    harness.on("payment.intake", admit, external=True).on("payment.match", healthy, actor_name="do")
    with amqp(url) as channel:
        channel.queue_delete("quarantine")
    with harness:
        send(url, "holdfast.inbound", "order.paid", b"forged")
        wait_until(lambda: is_blocked("payment.intake", "quarantine", "unroutable"))
        command(url, "payment.match", b"good")
        wait_until(lambda: healthy.bodies == [b"good"])
        declaring.apply(url, DAY_SECONDS)
        assert read(url, "quarantine").body == b"forged"
        wait_until(lambda: harness.broker.ready)
    assert depth(url, "payment.intake") == 0
    assert depth(url, "quarantine") == 0


def test_long_blocked_queue_requeues_its_messages_and_tries_again(
    url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """RabbitMQ closes a channel whose messages stay unacknowledged for half an hour."""
    stuck = failing_with(Poison)
    with amqp(url) as channel:
        channel.queue_delete("payment.match.XQ")
    with capture_logs() as logs, WorkerHarness(url).on("payment.match", stuck, actor_name="do") as harness:
        # Not during the repair: a hand-back between the publish and its acknowledgement makes a duplicate.
        with monkeypatch.context() as patch:
            patch.setattr(consumer_module, "WAIT_SECONDS", 0.5)
            command(url, "payment.match", b"bad")
            wait_until(lambda: sum(line["event"] == "queue_waits" for line in logs) >= 2)
        declaring.apply(url, DAY_SECONDS)
        assert read(url, "payment.match.XQ").body == b"bad"
        wait_until(lambda: harness.broker.ready)
    assert depth(url, "payment.match") == 0
    assert depth(url, "payment.match.XQ") == 0


def test_stopping_requeues_the_messages_of_a_blocked_queue(url: str) -> None:
    with amqp(url) as channel:
        channel.queue_delete("payment.match.XQ")
    with WorkerHarness(url).on("payment.match", failing_with(Poison), actor_name="do") as harness:
        command(url, "payment.match", b"bad")
        wait_until(lambda: "waits for" in (harness.broker.unready_because or ""))
    wait_until(lambda: depth(url, "payment.match") == 1)
    assert not is_blocked("payment.match", "payment.match.XQ", "unroutable")
