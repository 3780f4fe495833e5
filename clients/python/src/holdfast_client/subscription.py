"""A consumer's connection. Its own thread reconnects and requeues, also while a handler runs."""

import queue
import threading
import time
from collections.abc import Callable
from concurrent.futures import FIRST_COMPLETED, Future, wait
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Any, cast

import pika
from pika.adapters.thread_safe_connection import Channel
from pika.exceptions import ChannelClosedByBroker
from pika.spec import ACCESS_REFUSED, Basic

from holdfast_client.broker import CONNECTION_ERRORS, Broker
from holdfast_client.connection import Connection
from holdfast_client.outages import log, pauses

# RabbitMQ closes the channel of a message that stays unacknowledged for its `consumer_timeout`. That is 30
# minutes by default, and RabbitMQ advises against less than 5.
_REQUEUE_SECONDS = 240
_TICK_SECONDS = 1
_SUBSCRIBE_SECONDS = 15
_CLOSE_SECONDS = 5


@dataclass(eq=False, slots=True)
class Message:
    """An unverified message. Times are of `time.monotonic`."""

    channel: Channel
    tag: int
    headers: dict[str, Any]
    body: bytes
    is_redelivered: bool
    received_at: float = field(default_factory=time.monotonic)
    due_at: float = field(default_factory=time.monotonic)
    has_failed: bool = False

    @property
    def is_overdue(self) -> bool:
        return time.monotonic() - self.received_at >= _REQUEUE_SECONDS


class Subscription:
    """
    The unacknowledged messages of a queue, for one thread to take, and then to acknowledge or postpone.

    A message leaves when it is acknowledged, requeued or lost with its connection.
    """

    def __init__(self, broker: Broker, queue_name: str, prefetch: int) -> None:
        self._broker = broker
        self._queue_name = queue_name
        self._prefetch = prefetch
        self._lock = threading.Lock()
        self._held: set[Message] = set()
        self._taken: Message | None = None
        self._connection: Connection | None = None
        self._has_consumed = False
        self._error: BaseException | None = None
        self._is_stopping = False
        # Unlike a condition, a simple queue may be used in a signal handler.
        self._changes: queue.SimpleQueue[None] = queue.SimpleQueue()
        self._closing: Future[None] = Future()
        self._thread = threading.Thread(target=self._run, name="holdfast-consumer", daemon=True)

    def __enter__(self) -> None:
        self._thread.start()

    def __exit__(self, *_: object) -> None:
        """Send the last acknowledgements and disconnect, which returns the other messages to the queue."""
        self._closing.set_result(None)
        self._thread.join(_CLOSE_SECONDS)

    def stop(self) -> None:
        """Make `take` return None. Any thread or signal handler may call this."""
        self._is_stopping = True
        self._changes.put(None)

    def take(self) -> Message | None:
        """Wait for the message that has been due longest; raises `Refused` if the broker ends the run."""
        while True:
            while not self._changes.empty():
                self._changes.get()
            if self._is_stopping:
                return None
            if self._error is not None:
                raise self._error
            with self._lock:
                fresh = (message for message in self._held if not message.is_overdue)
                first = min(fresh, key=lambda message: (message.due_at, message.tag), default=None)
                seconds = _TICK_SECONDS if first is None else first.due_at - time.monotonic()
                if seconds <= 0:
                    self._taken = first
                    return first
            with suppress(queue.Empty):
                self._changes.get(timeout=min(seconds, _TICK_SECONDS))

    def holds(self, message: Message) -> bool:
        return message in self._held

    def acknowledge(self, message: Message) -> None:
        with self._lock:
            self._taken = None
            if message in self._held:
                self._held.remove(message)
                # If the connection is lost, the message comes again.
                with suppress(*CONNECTION_ERRORS):
                    message.channel.basic_ack(message.tag)

    def postpone(self, message: Message, due_at: float) -> None:
        """Keep a message that has failed, and offer it again at that time."""
        with self._lock:
            self._taken = None
            message.due_at = due_at
            message.has_failed = True

    def is_full_of_failures(self) -> bool:
        with self._lock:
            return sum(message.has_failed for message in self._held) >= self._prefetch

    def _run(self) -> None:
        back_off = pauses()

        def on_subscribed() -> None:
            nonlocal back_off
            back_off = pauses()
            self._has_consumed = True
            self._broker.report_success()
            log.info("consuming %s", self._queue_name)

        try:
            while not self._closing.done():
                try:
                    self._consume(on_subscribed)
                except CONNECTION_ERRORS as error:
                    if not self._is_interruption(error):
                        self._broker.raise_if_refused(error)
                    self._broker.report_outage(error)
                    wait([self._closing], next(back_off))
        except BaseException as error:  # noqa: BLE001 - `take` raises it in the caller's thread
            self._error = error
            self._changes.put(None)

    def _is_interruption(self, error: Exception) -> bool:
        """Return whether a channel that used to work was closed, as by a timeout or a queue's failover."""
        is_closed = isinstance(error, ChannelClosedByBroker) and error.reply_code != ACCESS_REFUSED
        return is_closed and self._has_consumed

    def _consume(self, on_subscribed: Callable[[], None]) -> None:
        connection = self._connection = self._broker.connect()
        endings: list[Future[Any]] = [self._closing, connection.ended]
        try:
            receive = partial(self._receive, connection)
            deadline = time.monotonic() + _SUBSCRIBE_SECONDS
            connection.consume(self._queue_name, self._prefetch, receive, deadline)
            on_subscribed()
            while not wait(endings, _TICK_SECONDS, FIRST_COMPLETED).done:
                self._requeue_overdue()
            if not self._closing.done():
                raise connection.ended.result()
        finally:
            # Delivery tags die with their channel, and the broker requeues its messages.
            with self._lock:
                self._connection = None
                self._held.clear()
            connection.close()

    def _receive(
        self,
        connection: Connection,
        channel: Channel,
        method: Basic.Deliver,
        properties: pika.BasicProperties,
        body: bytes,
    ) -> None:
        message = Message(
            channel=channel,
            tag=cast("int", method.delivery_tag),
            headers=properties.headers or {},
            body=body,
            is_redelivered=method.redelivered,
        )
        with self._lock:
            if connection is self._connection:
                self._held.add(message)
        self._changes.put(None)

    def _requeue_overdue(self) -> None:
        with self._lock:
            overdue = [message for message in self._held if message.is_overdue and message is not self._taken]
            self._held.difference_update(overdue)
        for message in sorted(overdue, key=lambda message: message.tag):
            message.channel.basic_nack(message.tag, requeue=True)
