"""A short RabbitMQ stream of the database's position (high-water marks), used to detect data loss.

A stream is used instead of a queue of length 1 because reads are non-destructive: the newest mark is never
held by one relay alone, and relays see each other's marks.
"""

import time
import uuid
from typing import Protocol

import pika
import pika.exceptions

from infra.rabbitmq.amqp import ACCESS_REFUSED, CONNECTION_ERRORS, PERSISTENT, connection_parameters
from infra.rabbitmq.connection import BrokerConnection, Channel
from infra.rabbitmq.exchange_names import MARKS_EXCHANGE
from infra.rabbitmq.messages import Outgoing, PublishOutcome
from infra.rabbitmq.publisher import Publisher
from infra.rabbitmq.topology import MARKS_STREAM

_ANSWER_SECONDS = 10.0
_PING_SECONDS = 2.0
_PREFETCH = 200
# The type of the fence message that tells a reader that it has reached the end.
_LOOK = "look"


class MarksUnavailable(Exception):
    """The broker is unreachable or lacks the stream of high-water marks; the message says which."""


class MarkLog(Protocol):
    """Where a relay keeps marks outside the database."""

    connections: int
    """How often it has connected to the broker; a restart of the broker ends every connection."""

    def read(self) -> list[bytes]:
        """Return the marks written since the last read."""

    def write(self, body: bytes) -> None:
        """Keep a mark."""


class MarksInMemory:
    """
    One relay's own marks, for a broker without streams.

    A relay that outlives a failover or restore still checks the new server against them. A relay that starts
    afterwards has none, and so assumes a loss. Like the stream, they are unavailable while the broker does
    not answer `publisher`, so that its outages leave a gap.
    """

    def __init__(self, publisher: Publisher | None = None) -> None:
        self.connections = 0
        self._publisher = publisher
        self._unread: list[bytes] = []

    def read(self) -> list[bytes]:
        if self._publisher is not None:
            # No queue is bound, so the broker returns it.
            ping = Outgoing(MARKS_EXCHANGE, "", b"", type=_LOOK)
            [outcome] = self._publisher.publish([ping], timeout_s=_PING_SECONDS, counted=False)
            if outcome is PublishOutcome.UNKNOWN:
                raise MarksUnavailable("the broker does not answer")
        unread = self._unread
        self._unread = []
        return unread

    def write(self, body: bytes) -> None:
        self._unread.append(body)


class MarkStream:
    """A client of the high-water mark stream, with one lazily opened connection. Not thread-safe."""

    def __init__(self, broker_url: str) -> None:
        self.connections = 0
        self._parameters = connection_parameters(broker_url, name="marks")
        self._parameters.blocked_connection_timeout = _ANSWER_SECONDS
        self._connection: BrokerConnection | None = None
        self._channel: Channel | None = None

    def read(self) -> list[bytes]:
        """Return the high-water marks written since the last read; on a new connection, all retained ones.

        No mark written before this call is missed.

        Raises:
            MarksUnavailable: the stream could not be read.
        """
        try:
            return _read_to_the_end(self._open())
        except CONNECTION_ERRORS as error:
            self.close()
            raise MarksUnavailable(_describe(error)) from error

    def write(self, body: bytes) -> None:
        """Publish one of the database's high-water marks to the stream.

        Raises:
            MarksUnavailable: the mark may or may not have been stored.
        """
        try:
            _publish(self._open(), body, "mark")
        except CONNECTION_ERRORS as error:
            self.close()
            raise MarksUnavailable(_describe(error)) from error

    def close(self) -> None:
        if self._connection is not None:
            self._connection.close()
        self._connection = None
        self._channel = None

    def _open(self) -> Channel:
        """Return the channel. A lost one fails its next use, so that the caller learns of the outage."""
        if self._channel is None:
            self._connection = BrokerConnection(self._parameters, answer_seconds=_ANSWER_SECONDS)
            self.connections += 1
            self._channel = self._connection.channel()
            self._channel.basic_qos(prefetch_count=_PREFETCH)
            self._channel.consume(MARKS_STREAM, arguments={"x-stream-offset": "first"})
        return self._channel


def _read_to_the_end(channel: Channel) -> list[bytes]:
    deadline = time.monotonic() + _ANSWER_SECONDS
    fence = str(uuid.uuid4()).encode()
    _publish(channel, fence, _LOOK)
    marks: list[bytes] = []
    while received := channel.take(max(deadline - time.monotonic(), 0)):
        channel.basic_ack(received.tag)
        if received.properties.type != _LOOK:
            marks.append(received.body)
        elif received.body == fence:
            return marks
    raise TimeoutError(f"{MARKS_STREAM} did not deliver within {_ANSWER_SECONDS:.0f} s")


def _publish(channel: Channel, body: bytes, type_: str) -> None:
    properties = pika.BasicProperties(content_type="application/json", delivery_mode=PERSISTENT, type=type_)
    channel.basic_publish(MARKS_EXCHANGE, "", body, properties, mandatory=True)


def _describe(error: BaseException) -> str:
    if isinstance(error, pika.exceptions.ChannelClosedByBroker) and error.reply_code == ACCESS_REFUSED:
        return (
            f"the broker refuses this user ({error.reply_text}): restore its permissions with `holdfast"
            " topology definitions`"
        )
    if isinstance(error, pika.exceptions.ChannelClosedByBroker | pika.exceptions.UnroutableError):
        return f"the broker has no stream {MARKS_STREAM} ({error}): run `holdfast topology apply`"
    return f"the broker is unavailable ({type(error).__name__})"
