"""What waits in queues and who consumes them, asked over plain AMQP."""

from collections.abc import Callable, Collection, Iterable, Iterator
from dataclasses import dataclass
from typing import Any

import pika

from infra.rabbitmq.amqp import ACCESS_REFUSED, CONNECTION_ERRORS, NOT_FOUND, connection_parameters

# For a queue that is gone or a broker that does not answer: certainly not 'empty'.
UNKNOWN_DEPTH = 2**31


class DepthRefused(PermissionError):
    """The broker refuses to tell this user; no later question of the same user is answered otherwise."""


@dataclass(frozen=True, slots=True)
class Seen:
    """A queue that is there."""

    queue: str
    messages: int
    consumers: int


@dataclass(frozen=True, slots=True)
class Missing:
    """The broker has no such queue."""

    queue: str


@dataclass(frozen=True, slots=True)
class Refused:
    """This user may not know, which RabbitMQ 4.3 asks a right for; the queue may be there or not."""

    queue: str
    said: str


def look_at_queues(connection: Any, names: Iterable[str]) -> Iterator[Seen | Missing | Refused]:  # noqa: ANN401 - pika is untyped
    """
    Ask for each queue, changing nothing.

    Good for work queues and shops'. What `queue.declare` says of a delay lane is not to be trusted.

    Raises:
        pika.exceptions.AMQPError, OSError: the broker is away, or refuses for another reason.
    """
    channel = connection.channel()
    for name in names:
        try:
            method = channel.queue_declare(name, passive=True).method
        except pika.exceptions.ChannelClosedByBroker as error:
            if error.reply_code not in {NOT_FOUND, ACCESS_REFUSED}:
                raise
            # A refusal costs the channel.
            channel = connection.channel()
            yield Missing(name) if error.reply_code == NOT_FOUND else Refused(name, error.reply_text)
        else:
            yield Seen(name, method.message_count, method.consumer_count)


class QueueDepth:
    """Asks the broker, one short connection a question; asked a few times in seconds at most."""

    def __init__(self, broker_url: str) -> None:
        self._broker_url = broker_url

    def __call__(self, queue_name: str) -> int:
        """
        Return the number of ready messages; `UNKNOWN_DEPTH` where the broker or the queue is away.

        Raises:
            DepthRefused: this user has no right on the queue.
        """
        return _depth(self._look([queue_name]).get(queue_name))

    def of_all(self, queue_names: Collection[str]) -> Callable[[str], int]:
        """Ask for several queues on one connection; return what answers for each of them as a call does."""
        looks = self._look(queue_names)
        # A queue that costs the connection must not hide the others.
        for queue_name in set(queue_names) - set(looks):
            looks |= self._look([queue_name])
        return lambda queue_name: _depth(looks.get(queue_name))

    def _look(self, queue_names: Iterable[str]) -> dict[str, Seen | Missing | Refused]:
        parameters = connection_parameters(self._broker_url, name="queue depth")
        parameters.blocked_connection_timeout = 5
        try:
            with pika.BlockingConnection(parameters) as connection:
                return {look.queue: look for look in look_at_queues(connection, queue_names)}
        except CONNECTION_ERRORS:
            return {}


def _depth(look: Seen | Missing | Refused | None) -> int:
    match look:
        case Seen():
            return look.messages
        case Refused():
            raise DepthRefused(f"{look.queue}: {look.said}")
        case Missing() | None:
            return UNKNOWN_DEPTH
