"""
A connection for code that waits for each of the broker's answers, such as a command or a periodic job.

Consumers and publishers of the work queues batch their I/O on event loops of their own, in `session.py` and
`publisher.py`.
"""

import queue
import uuid
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, NamedTuple, Self, cast

import pika
from pika.adapters import thread_safe_connection
from pika.exceptions import NackError, UnroutableError
from pika.spec import Basic

from infra.rabbitmq.pika_internals import (
    ReleasingConnection,
    add_on_close_callback,
    truncate_oversized_bodies,
)

# Declaring a quorum queue includes an election, which takes many seconds on a busy broker.
ANSWER_SECONDS = 120.0
_CLOSE_SECONDS = 5.0


class Received(NamedTuple):
    """A delivery, whose tag is valid only on the channel that it came from."""

    queue: str
    method: Basic.Deliver
    properties: pika.BasicProperties
    body: bytes

    @property
    def tag(self) -> int:
        return cast("int", self.method.delivery_tag)


class BrokerConnection:
    """
    A connection for one thread. pika's threads do the I/O and send heartbeats, until it is closed or lost.

    A request that gets no answer within `answer_seconds` drops the connection and raises `TimeoutError`:
    a node that is cut off from its cluster keeps answering heartbeats, but never confirms or replies.
    """

    def __init__(self, parameters: pika.URLParameters, *, answer_seconds: float = ANSWER_SECONDS) -> None:
        self._pika = ReleasingConnection(parameters)
        self._answer_seconds = answer_seconds
        self._shared_channel: Channel | None = None
        self.server_properties = self._pika.server_properties

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    @property
    def is_open(self) -> bool:
        return self._pika.is_open

    def channel(self) -> Channel:
        return Channel(self._pika, self._answer_seconds)

    def shared_channel(self) -> Channel:
        """Return a channel for requests that the broker may refuse; a closed one is replaced."""
        if self._shared_channel is None or not self._shared_channel.is_open:
            self._shared_channel = self.channel()
        return self._shared_channel

    def on_blocked(self, report: Callable[[str], object]) -> None:
        """Call `report` with the reason, in pika's thread, whenever the broker blocks this connection."""
        self._pika.add_on_connection_blocked_callback(lambda _, frame: report(str(frame.method.reason)))

    def close(self) -> None:
        """Send queued acks and disconnect, which requeues the other messages. It never raises."""
        self._pika.disconnect(_CLOSE_SECONDS)


class Channel:
    """pika's channel with a time limit, confirmed publishing, and deliveries in the caller's thread."""

    def __init__(self, connection: ReleasingConnection, answer_seconds: float) -> None:
        self._connection = connection
        self._answer_seconds = answer_seconds
        self._pika: thread_safe_connection.Channel = self._limited(connection.channel)()
        self._is_confirming = False
        self._close_reason: BaseException | None = None
        # In both queues, None wakes the caller without a result.
        self._publish_answers: queue.SimpleQueue[Basic.Return | Basic.Ack | Basic.Nack | None]
        self._publish_answers = queue.SimpleQueue()
        self._deliveries: queue.SimpleQueue[Received | None] = queue.SimpleQueue()
        # The broker cancels the consumers of a deleted queue.
        self.consumer_tags: set[str] = set()
        add_on_close_callback(self._pika, self._on_close)
        self._pika.add_on_cancel_callback(self._on_cancel)

        self.exchange_declare = self._limited(self._pika.exchange_declare)
        self.exchange_delete = self._limited(self._pika.exchange_delete)
        self.exchange_bind = self._limited(self._pika.exchange_bind)
        self.exchange_unbind = self._limited(self._pika.exchange_unbind)
        self.queue_declare = self._limited(self._pika.queue_declare)
        self.queue_delete = self._limited(self._pika.queue_delete)
        self.queue_purge = self._limited(self._pika.queue_purge)
        self.queue_bind = self._limited(self._pika.queue_bind)
        self.queue_unbind = self._limited(self._pika.queue_unbind)
        self.basic_qos = self._limited(self._pika.basic_qos)
        self.basic_get = self._limited(self._pika.basic_get)
        self.basic_ack = self._pika.basic_ack
        self.basic_reject = self._pika.basic_reject
        self.basic_nack = self._pika.basic_nack

    @property
    def is_open(self) -> bool:
        return self._pika.is_open

    def basic_publish(
        self,
        exchange: str,
        routing_key: str,
        body: bytes,
        properties: pika.BasicProperties | None = None,
        *,
        mandatory: bool = False,
    ) -> None:
        """
        Return once the broker has confirmed the message.

        Raises:
            pika.exceptions.NackError: a queue has rejected it.
            pika.exceptions.UnroutableError: it is mandatory, and no queue takes it.
        """
        if not self._is_confirming:
            self._pika.add_on_return_callback(lambda _, method, *__: self._publish_answers.put(method))
            self._limited(self._pika.confirm_delivery)(lambda frame: self._publish_answers.put(frame.method))
            self._is_confirming = True
        self._raise_if_closed()
        self._pika.basic_publish(exchange, routing_key, body, properties, mandatory)
        messages: list[Any] = [body]
        answer = self._await_publish_answer()
        if isinstance(answer, Basic.Return):
            # The ack that follows must not be taken for the next message's.
            self._await_publish_answer()
            raise UnroutableError(messages)
        if isinstance(answer, Basic.Nack):
            raise NackError(messages)

    def truncate_oversized_bodies(self) -> None:
        """Deliver only the head, size and hash of an oversized body; call it before `consume`."""
        truncate_oversized_bodies(self._pika)

    def consume(
        self, queue_name: str, *, auto_ack: bool = False, arguments: Mapping[str, object] | None = None
    ) -> str:
        """Subscribe to a queue, whose messages `take` then returns; return the consumer's tag."""
        tag = uuid.uuid4().hex
        # First, because the broker may cancel it at once.
        self.consumer_tags.add(tag)
        self._limited(self._pika.basic_consume)(
            queue_name,
            partial(self._on_delivery, queue_name),
            auto_ack=auto_ack,
            consumer_tag=tag,
            arguments=arguments,
        )
        return tag

    def cancel(self, consumer_tag: str) -> None:
        """Unsubscribe. `take` still returns the messages that were delivered before."""
        if consumer_tag in self.consumer_tags:
            self.consumer_tags.discard(consumer_tag)
            self._limited(self._pika.basic_cancel)(consumer_tag)

    def take(self, seconds: float) -> Received | None:
        """
        Return the next delivery; None if these seconds pass, or if the broker cancels a consumer.

        Once the channel is closed, it raises the reason: the broker has requeued what was not taken.
        """
        self._raise_if_closed()
        try:
            received = self._deliveries.get(timeout=seconds)
        except queue.Empty:
            return None
        self._raise_if_closed()
        return received

    def _limited[**Arguments, Answer](
        self, request: Callable[Arguments, Answer]
    ) -> Callable[Arguments, Answer]:
        def call(*arguments: Arguments.args, **options: Arguments.kwargs) -> Answer:
            options["timeout"] = self._answer_seconds
            try:
                return request(*arguments, **options)
            except TimeoutError:
                raise self._give_up() from None

        return call

    def _await_publish_answer(self) -> Basic.Return | Basic.Ack | Basic.Nack:
        try:
            answer = self._publish_answers.get(timeout=self._answer_seconds)
        except queue.Empty:
            raise self._give_up() from None
        if answer is None:
            raise cast("BaseException", self._close_reason)
        return answer

    def _give_up(self) -> TimeoutError:
        """Drop the connection, so that a late answer is not taken for the next request's."""
        self._connection.disconnect(0)
        return TimeoutError(f"the broker did not answer within {self._answer_seconds:.0f} s")

    def _raise_if_closed(self) -> None:
        if self._close_reason is not None:
            raise self._close_reason

    # --- what pika calls back, in its threads ---------------------------------

    def _on_delivery(
        self, queue_name: str, _: object, method: Basic.Deliver, properties: pika.BasicProperties, body: bytes
    ) -> None:
        self._deliveries.put(Received(queue_name, method, properties, body))

    def _on_cancel(self, frame: pika.frame.Method[Basic.Cancel]) -> None:
        self.consumer_tags.discard(str(frame.method.consumer_tag))
        self._deliveries.put(None)

    def _on_close(self, reason: BaseException) -> None:
        self._close_reason = reason
        self._publish_answers.put(None)
        self._deliveries.put(None)
