"""The stream bound to the inbound exchange: what it retains, and what it leaves unchanged."""

import time
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from typing import Any

import pika
import pytest
from prometheus_client import REGISTRY

from infra.rabbitmq import declaring, kept_inbound, topology
from infra.rabbitmq.connection import BrokerConnection
from infra.rabbitmq.kept_inbound import KeptReader, StreamSilent
from infra.rabbitmq.topology import KEPT_FOR_A_DAY, KeptInbound
from schemas.envelope import size_before_truncation
from tests.integration.infra.rabbitmq.rabbitmq_support import send
from tests.workflow_support.child_processes import wait_until
from workers.relay.stream_coverage import export_coverage
from workers.runtime.errors import RoundFailed

TIMEOUT_SECONDS = 90.0


@pytest.fixture
def url(fresh_url: str) -> str:
    declaring.apply(fresh_url, 1)
    return fresh_url


def publish(url: str, key: str, *bodies: bytes, exchange: str = "holdfast.inbound") -> None:
    connection = BrokerConnection(pika.URLParameters(url))
    try:
        channel = connection.channel()
        properties = pika.BasicProperties(
            content_type="application/cloudevents+json", headers={"webhook-id": "w"}, message_id="m"
        )
        for body in bodies:
            channel.basic_publish(exchange, key, body, properties, mandatory=True)
    finally:
        connection.close()


def depth(url: str, queue: str) -> int:
    connection = BrokerConnection(pika.URLParameters(url))
    try:
        return int(connection.channel().queue_declare(queue, passive=True).method.message_count)
    finally:
        connection.close()


def reader(url: str, kept: KeptInbound = KEPT_FOR_A_DAY) -> KeptReader:
    return KeptReader(url, kept.queue.name)


def bodies_of(url: str) -> list[bytes]:
    stream = reader(url)
    kept = stream.read(0, end=stream.find_end(), most=100, most_bytes=1 << 20)
    return [message.delivery.body for message in kept]


def test_published_message_is_retained_unchanged_and_queued_once(url: str) -> None:
    bodies = [f"order {number}".encode() for number in range(1_000)]
    publish(url, "order.paid", *bodies)
    wait_until(lambda: depth(url, "payment.intake") == len(bodies), timeout_s=TIMEOUT_SECONDS)
    stream = reader(url)
    assert stream.find_end() == len(bodies)
    assert stream.find_first() == 0
    kept = stream.read(0, end=len(bodies), most=5_000, most_bytes=1 << 30)
    assert [message.delivery.body for message in kept] == bodies
    assert [message.offset for message in kept] == list(range(len(bodies)))
    first = kept[0].delivery
    assert (first.exchange, first.routing_key, first.content_type) == (
        "holdfast.inbound",
        "order.paid",
        "application/cloudevents+json",
    )
    assert (first.headers, first.message_id) == ({"webhook-id": "w"}, "m")


def test_stream_is_read_between_offsets_within_count_and_byte_limits(url: str) -> None:
    publish(url, "order.paid", *[b"%d" % number for number in range(300)])
    stream = reader(url)
    assert stream.find_end() == 300
    assert [message.offset for message in stream.read(250, end=261, most=100, most_bytes=1 << 30)] == [
        *range(250, 261)
    ]
    assert len(stream.read(0, end=300, most=7, most_bytes=1 << 30)) == 7
    assert len(stream.read(0, end=300, most=300, most_bytes=1)) == 1


def test_first_offset_is_found_by_timestamp(url: str) -> None:
    publish(url, "order.paid", b"before")
    stream = reader(url)
    # RabbitMQ knows whole seconds, and the time of a chunk is its first message's.
    time.sleep(2.1)
    moment = datetime.now(UTC) - timedelta(seconds=1)
    publish(url, "order.paid", b"after")
    assert stream.find_first(moment) == 1
    assert stream.find_first(moment - timedelta(days=1)) == 0


def test_silent_stream_raises_an_error_instead_of_ending_the_read(
    url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Otherwise a replay from a slow stream would skip the remaining messages and count as complete."""
    publish(url, "order.paid", b"one")
    monkeypatch.setattr(kept_inbound, "_ANSWER_SECONDS", 0.2)
    with pytest.raises(StreamSilent):
        reader(url).read(7, end=8, most=1, most_bytes=1)


def test_end_markers_are_not_returned_as_messages(url: str) -> None:
    stream = reader(url)
    ends = [stream.find_end(), stream.find_end()]
    publish(url, "order.paid", b"{}")
    assert ends == [0, 1]
    assert stream.find_first() == 2
    assert bodies_of(url) == [b"{}"]


def test_stream_end_is_found_while_messages_keep_arriving(url: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """
    The search must start at the end marker that it has just written. If it started after the
    marker, it would keep reading for as long as messages arrive.
    """
    write_fence = kept_inbound._write_fence

    def followed_by_others(channel: Any) -> str:
        fence = write_fence(channel)
        publish(url, "order.paid", b"{}")
        return fence

    monkeypatch.setattr(kept_inbound, "_write_fence", followed_by_others)
    publish(url, "order.paid", b"{}")
    assert reader(url).find_end() >= 1


def test_empty_stream_has_end_zero_and_no_first_offset(url: str) -> None:
    assert reader(url).find_end() == 0
    assert reader(url).find_first() is None


def test_unknown_event_type_is_quarantined_and_not_retained(url: str) -> None:
    publish(url, "order.unheard_of", b"{}")
    wait_until(lambda: depth(url, "quarantine") == 1, timeout_s=TIMEOUT_SECONDS)
    assert bodies_of(url) == []


def test_message_without_its_work_queue_is_both_quarantined_and_retained(url: str) -> None:
    """
    The copy in the stream must not make the broker treat the message as routed, or it would never
    reach quarantine.
    """
    connection = BrokerConnection(pika.URLParameters(url))
    connection.channel().queue_delete("payment.intake")
    connection.close()
    publish(url, "order.paid", b"{}")
    wait_until(lambda: depth(url, "quarantine") == 1, timeout_s=TIMEOUT_SECONDS)
    assert bodies_of(url) == [b"{}"]


def test_replayed_messages_are_not_stored_again(url: str) -> None:
    publish(url, "order.paid", b"{}", exchange=topology.ROUTING_EXCHANGE)
    wait_until(lambda: depth(url, "payment.intake") == 1, timeout_s=TIMEOUT_SECONDS)
    assert bodies_of(url) == []


def test_upgrading_old_bindings_adds_the_stream_without_duplicating_messages(fresh_url: str) -> None:
    """In the topology of 0.1.0, work queues are bound directly to the inbound exchange."""
    declaring.apply(fresh_url, 1, None)
    connection = BrokerConnection(pika.URLParameters(fresh_url))
    channel = connection.channel()
    channel.exchange_unbind(topology.ROUTING_EXCHANGE, topology.INBOUND_EXCHANGE, "#")
    channel.exchange_delete(topology.ROUTING_EXCHANGE)
    for binding in topology.earlier_bindings():
        channel.queue_bind(binding.destination, binding.source, binding.routing_key)
    connection.close()
    publish(fresh_url, "order.paid", b"before")
    declaring.apply(fresh_url, 1)
    assert declaring.verify(fresh_url, 1) == []
    publish(fresh_url, "order.paid", b"after")
    wait_until(lambda: depth(fresh_url, "payment.intake") == 2, timeout_s=TIMEOUT_SECONDS)
    publish(fresh_url, "order.unheard_of", b"{}")
    wait_until(lambda: depth(fresh_url, "quarantine") == 1, timeout_s=TIMEOUT_SECONDS)
    assert depth(fresh_url, "payment.intake") == 2
    assert bodies_of(fresh_url) == [b"after"]


def test_new_retention_limits_declare_a_second_stream_and_keep_the_old(url: str) -> None:
    publish(url, "order.paid", b"{}")
    other = KeptInbound(3_600, 16 << 20)
    declaring.apply(url, 1, other)
    assert declaring.verify(url, 1, other) == []
    assert reader(url).find_first() == 0
    assert reader(url, other).find_first() is None


def test_an_oversized_body_is_read_truncated(url: str) -> None:
    publish(url, "order.paid", b"x" * (2 << 20), b"next")
    large, small = bodies_of(url)
    assert size_before_truncation(large) == 2 << 20
    assert small == b"next"
    assert len(large) < 5_000


def test_stream_offset_is_read_despite_an_out_of_range_timestamp_header(url: str) -> None:
    class Milliseconds(datetime):
        def utctimetuple(self) -> time.struct_time:
            return time.struct_time((1970, 1, 20_800_000, 0, 0, 0, 0, 1, 0))

    headers = {"webhook-id": "w", "sent-at": Milliseconds(2026, 1, 1, tzinfo=UTC)}
    send(url, "holdfast.inbound", "order.paid", b"order", headers=headers)
    stream = reader(url)
    [kept] = stream.read(0, end=stream.find_end(), most=10, most_bytes=1 << 20)
    assert (kept.offset, kept.delivery.headers["webhook-id"]) == (0, "w")


def coverage(url: str, kept: KeptInbound) -> list[float | None]:
    """Measure the stream as a relay does; return its exported age and shortfall."""
    with suppress(RoundFailed):
        export_coverage(url, kept)
    return [
        REGISTRY.get_sample_value(f"holdfast_replay_stream_{name}_seconds", {"stream": kept.queue.name})
        for name in ("age", "shortfall")
    ]


@pytest.mark.release
def test_new_stream_exports_its_age_and_no_retention_shortfall(url: str) -> None:
    kept = KeptInbound(600, 16 << 20)
    before = time.time()
    declaring.apply(url, 1, kept)
    assert coverage(url, kept)[1] == 0, "an empty stream is measured too"
    publish(url, "order.paid", b"{}")
    after = time.time()
    wait_until(lambda: time.time() > after + 2, timeout_s=TIMEOUT_SECONDS)
    age, shortfall = coverage(url, kept)
    assert age is not None
    # AMQP's times are whole seconds.
    assert 0.9 <= age <= time.time() - before
    assert shortfall == 0


@pytest.mark.release
def test_stream_truncated_by_size_exports_a_retention_shortfall(url: str) -> None:
    kept = KeptInbound(600, 1 << 20)
    declaring.apply(url, 1, kept)
    before = time.time()
    publish(url, "order.paid", *[bytes(100_000)] * 20)
    wait_until(lambda: bool(coverage(url, kept)[1]), timeout_s=TIMEOUT_SECONDS)
    age, shortfall = coverage(url, kept)
    assert age is not None
    assert age <= time.time() - before
    assert shortfall == 600 - age


@pytest.mark.release
def test_a_stream_that_cannot_be_read_exports_no_age(url: str) -> None:
    assert None not in coverage(url, KEPT_FOR_A_DAY)
    with BrokerConnection(pika.URLParameters(url)) as connection:
        connection.channel().queue_delete(KEPT_FOR_A_DAY.queue.name)
    assert coverage(url, KEPT_FOR_A_DAY) == [None, None]
    with pytest.raises(RoundFailed):
        export_coverage(url, KEPT_FOR_A_DAY)
