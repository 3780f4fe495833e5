"""
Read the stream of retained inbound messages over AMQP.

Each chunk is read on its own connection, so nothing stays unacknowledged during slow work between chunks.
"""

import time
import uuid
from bisect import bisect_left
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Any

import pika
from pika.spec import Basic

from infra.rabbitmq.amqp import PERSISTENT, connect
from infra.rabbitmq.connection import Channel
from infra.rabbitmq.exchange_names import ROUTING_EXCHANGE
from infra.rabbitmq.messages import Delivery, delivery_from_wire
from infra.rabbitmq.topology import FENCE_KEY, KeptInbound
from infra.settings import Settings

_OFFSET = "x-stream-offset"
_PREFETCH = 256
_ANSWER_SECONDS = 15.0
_CHUNK_SECONDS = 120.0
# The ages that a measurement tells apart: steps of 1%, from 0.001 to 1,000 times the age that is wanted.
_AGE_STEP = 1.01
_AGE_STEPS = range(-700, 701)


class StreamSilent(TimeoutError):
    """The stream failed to deliver a message that it is known to contain."""


@dataclass(frozen=True, slots=True)
class KeptMessage:
    """A retained message and its offset in the stream, which is never reused."""

    offset: int
    delivery: Delivery


@dataclass(frozen=True, slots=True)
class Coverage:
    """How far back a stream reaches, and whether its limits have deleted anything yet."""

    age_seconds: float
    is_truncated: bool


def kept_inbound(settings: Settings) -> KeptInbound | None:
    """Return the stream's limits from the settings; None if inbound messages are not retained."""
    if not (settings.keep_inbound and settings.broker_streams):
        return None
    return KeptInbound(settings.keep_inbound_seconds, settings.keep_inbound_bytes)


class KeptReader:
    """Reads one stream.

    A stream does not signal its end: a slow stream looks like an empty one. To find the end, the reader
    writes a marker message (a fence) and reads up to it.

    Every method raises one of `infra.rabbitmq.amqp.CONNECTION_ERRORS` if the broker is unreachable, has no
    such stream or does not deliver.
    """

    def __init__(self, broker_url: str, stream: str) -> None:
        self._broker_url = broker_url
        self._stream = stream

    def find_first(self, since: datetime | None = None) -> int | None:
        """
        Return the oldest offset that may have arrived at or after this time, or the oldest of all; else None.

        RabbitMQ timestamps chunks, not single messages, so the offset may be slightly too early.
        """
        with self._channel() as channel:
            fence = _write_fence(channel)
            for method, properties, _ in self._deliver(channel, "first" if since is None else since):
                if properties.message_id == fence:
                    return None
                if not _is_fence(method):
                    return int(properties.headers[_OFFSET])
        raise StreamSilent(self._stream)

    def find_end(self) -> int:
        """Return an offset that is past every message written to the stream before this call."""
        with self._channel() as channel:
            fences = {_write_fence(channel)}
            for _, properties, _ in self._deliver(channel, "last"):
                if properties.message_id in fences:
                    return int(properties.headers[_OFFSET])
                if len(fences) == 1:
                    # Under traffic, "last" may start after the first fence. A second fence is delivered.
                    fences.add(_write_fence(channel))
        raise StreamSilent(self._stream)

    def measure(self, wanted_seconds: int) -> Coverage:
        """
        Return the age of the oldest entry, rounded down to one of steps of 1% that include `wanted_seconds`.

        AMQP does not show when the broker stored a message, and its own timestamps are the sender's. But a
        consumer can start at a time, so a binary search finds the time at which it first skips an entry.
        """
        now = datetime.now(UTC)
        with self._channel() as channel:
            # Every probe then has an entry to find.
            _write_fence(channel)
        oldest = self._find_offset("first")

        def is_beyond_oldest(step: int) -> bool:
            start = now - timedelta(seconds=min(wanted_seconds * _AGE_STEP**step, now.timestamp()))
            # Look at the oldest entry again: a segment may have been deleted meanwhile.
            offset = self._find_offset(start)
            return offset == oldest or offset <= self._find_offset("first")

        covered = bisect_left(_AGE_STEPS, True, key=is_beyond_oldest)
        age_seconds = wanted_seconds * _AGE_STEP ** _AGE_STEPS[covered - 1] if covered else 0.0
        return Coverage(age_seconds, is_truncated=oldest > 0)

    def _find_offset(self, start: str | datetime) -> int:
        with self._channel() as channel:
            for _, properties, _ in self._deliver(channel, start, prefetch=1):
                return int(properties.headers[_OFFSET])
        raise StreamSilent(self._stream)

    def read(self, offset: int, *, end: int, most: int, most_bytes: int) -> list[KeptMessage]:
        """Return messages from `offset` to `end` (exclusive), stopping at `most` or `most_bytes`."""
        messages: list[KeptMessage] = []
        size = 0
        with self._channel() as channel:
            for method, properties, body in self._deliver(channel, offset):
                headers = dict(properties.headers or {})
                place = int(headers.pop(_OFFSET))
                if place >= end:
                    return messages
                if _is_fence(method):
                    continue
                delivery = delivery_from_wire(
                    self._stream,
                    method.exchange,
                    method.routing_key,
                    body,
                    content_type=properties.content_type,
                    type_=properties.type,
                    headers=headers,
                    message_id=properties.message_id,
                    redelivered=False,
                )
                messages.append(KeptMessage(place, delivery))
                size += len(body)
                if len(messages) >= most or size >= most_bytes:
                    return messages
        raise StreamSilent(self._stream)

    def _deliver(
        self, channel: Channel, start: int | str | datetime, *, prefetch: int = _PREFETCH
    ) -> Iterator[tuple[Any, Any, bytes]]:
        """Yield deliveries from `start` on; stop after `_ANSWER_SECONDS` without one, or `_CHUNK_SECONDS`."""
        deadline = time.monotonic() + _CHUNK_SECONDS
        channel.basic_qos(prefetch_count=prefetch)
        channel.consume(self._stream, arguments={_OFFSET: start})
        while time.monotonic() < deadline and (received := channel.take(_ANSWER_SECONDS)):
            # Each acknowledgement wakes the I/O thread, which then waits for the GIL in a busy process.
            if received.tag % max(prefetch // 2, 1) == 0:
                channel.basic_ack(received.tag, multiple=True)
            yield received.method, received.properties, received.body

    @contextmanager
    def _channel(self) -> Iterator[Channel]:
        # Closing is harmless: unread messages stay in a stream.
        with connect(self._broker_url, name="kept inbound", blocked_seconds=30) as connection:
            channel = connection.channel()
            channel.truncate_oversized_bodies()
            yield channel


def _write_fence(channel: Channel) -> str:
    """Append a marker message that shows the reader where the stream ends; return its id."""
    fence = str(uuid.uuid4())
    properties = pika.BasicProperties(message_id=fence, delivery_mode=PERSISTENT)
    channel.basic_publish(ROUTING_EXCHANGE, FENCE_KEY, b"", properties, mandatory=True)
    return fence


def _is_fence(method: Basic.Deliver) -> bool:
    """Whether a delivery is an end-of-stream marker; only a relay may publish to the markers' exchange."""
    return (method.exchange, method.routing_key) == (ROUTING_EXCHANGE, FENCE_KEY)
