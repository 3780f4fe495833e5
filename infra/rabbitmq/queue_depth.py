"""Read queue depths and consumer counts over plain AMQP."""

from collections.abc import Callable, Collection, Iterable, Iterator
from dataclasses import dataclass

import pika

from infra.rabbitmq.amqp import ACCESS_REFUSED, CONNECTION_ERRORS, NOT_FOUND, connect
from infra.rabbitmq.connection import BrokerConnection

# For a queue that is gone or a broker that does not answer: certainly not 'empty'.
UNKNOWN_DEPTH = 2**31
_ANSWER_SECONDS = 5.0


class DepthRefused(PermissionError):
    """The broker denies this user the queue's depth; retrying as the same user does not help."""


@dataclass(frozen=True, slots=True)
class Seen:
    """The depth and consumer count of an existing queue."""

    queue: str
    messages: int
    consumers: int


@dataclass(frozen=True, slots=True)
class Missing:
    """The broker has no such queue."""

    queue: str


@dataclass(frozen=True, slots=True)
class NotAllowed:
    """The broker denied access to the queue, as RabbitMQ 4.3 may; the queue may or may not exist."""

    queue: str
    reply_text: str


def look_at_queues(
    connection: BrokerConnection, names: Iterable[str]
) -> Iterator[Seen | Missing | NotAllowed]:
    """
    Query each queue with a passive declare.

    Reliable for work queues and shops' queues, but not for delay lanes.

    Raises:
        pika.exceptions.AMQPError, OSError: the broker is unreachable or refuses for another reason.
    """
    for name in names:
        try:
            method = connection.shared_channel().queue_declare(name, passive=True).method
        except pika.exceptions.ChannelClosedByBroker as error:
            if error.reply_code not in {NOT_FOUND, ACCESS_REFUSED}:
                raise
            yield Missing(name) if error.reply_code == NOT_FOUND else NotAllowed(name, error.reply_text)
        else:
            yield Seen(name, method.message_count or 0, method.consumer_count or 0)


class QueueDepth:
    """Reads queue depths with one short connection per request."""

    def __init__(self, broker_url: str) -> None:
        self._broker_url = broker_url

    def __call__(self, queue_name: str) -> int:
        """Return the number of ready messages; `UNKNOWN_DEPTH` for an unreachable broker or missing queue.

        Raises:
            DepthRefused: this user has no permission on the queue.
        """
        return _depth(self._look([queue_name]).get(queue_name))

    def of_all(self, queue_names: Collection[str]) -> Callable[[str], int]:
        """Query several queues on one connection; return a lookup that behaves like `__call__`."""
        looks = self._look(queue_names)
        # A queue that breaks the connection must not hide the others.
        for queue_name in set(queue_names) - set(looks):
            looks |= self._look([queue_name])
        return lambda queue_name: _depth(looks.get(queue_name))

    def look(self, queue_names: Iterable[str], *, poll: Collection[str] = ()) -> list[Seen]:
        """
        Return the depths and consumer counts of those queues that could be read.

        A node that is cut off from its cluster reports what it last knew. To rule that out, name in `poll`
        those of the queues that this user may consume: an empty one is polled.
        """
        return [look for look in self._look(queue_names, poll).values() if isinstance(look, Seen)]

    def _look(
        self, queue_names: Iterable[str], poll: Collection[str] = ()
    ) -> dict[str, Seen | Missing | NotAllowed]:
        try:
            with connect(self._broker_url, name="queue depth", answer_seconds=_ANSWER_SECONDS) as connection:
                looks = {look.queue: look for look in look_at_queues(connection, queue_names)}
                empty = [
                    look.queue for look in looks.values() if isinstance(look, Seen) and not look.messages
                ]
                if polled := next((name for name in empty if name in poll), None):
                    # Only a majority of the queue's replicas can answer this. Closing returns a message.
                    connection.shared_channel().basic_get(polled)
                return looks
        except CONNECTION_ERRORS:
            return {}


def _depth(look: Seen | Missing | NotAllowed | None) -> int:
    match look:
        case Seen():
            return look.messages
        case NotAllowed():
            raise DepthRefused(f"{look.queue}: {look.reply_text}")
        case Missing() | None:
            return UNKNOWN_DEPTH
