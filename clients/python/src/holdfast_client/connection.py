"""One connection to RabbitMQ, with one channel. All uses of pika's private parts are here."""

import os
import threading
import time
from collections.abc import Callable
from concurrent.futures import FIRST_COMPLETED, Future, wait
from functools import partial
from typing import Any, override

import pika
from pika.adapters.thread_safe_connection import Channel
from pika.exceptions import AMQPConnectionError, ConsumerCancelled
from pika.spec import Basic

from holdfast_client.outages import mute_pika_in_this_thread

_CLOSE_SECONDS = 2

type Receiver = Callable[[Channel, Basic.Deliver, pika.BasicProperties, bytes], None]


class Nacked(Exception):
    """The broker has not stored a message, and may do so if it is sent again."""


class Returned(Exception):
    """No queue is bound to a message's routing key."""


class Connection:
    """
    A connection whose I/O, including heartbeats, runs in pika's threads until it is closed or lost.

    Deadlines are of `time.monotonic`. A call that misses its deadline raises `TimeoutError`.
    """

    def __init__(self, parameters: pika.URLParameters) -> None:
        self._pika = _PikaConnection(parameters)
        self._pid = os.getpid()
        self._channel: Channel | None = None
        self._confirms: dict[int, Future[None]] = {}
        # Its result is the error that ended the channel or its consumer.
        self.ended: Future[BaseException] = Future()
        self._ending = threading.Lock()

    def publish(
        self, exchange: str, routing_key: str, body: bytes, properties: pika.BasicProperties, deadline: float
    ) -> None:
        """
        Return once the broker has confirmed that a queue has the message.

        Raises:
            Nacked: a queue has rejected it.
            Returned: no queue takes it.
        """
        if self._channel is None:
            channel = self._open_channel(deadline)
            channel.add_on_return_callback(self._on_return)
            channel.confirm_delivery(self._on_confirm, timeout=_seconds_until(deadline))
            self._channel = channel
        confirm: Future[None] = Future()

        def await_tag(tag: int) -> None:
            self._confirms[tag] = confirm

        self._channel.basic_publish(
            exchange, routing_key, body, properties, mandatory=True, on_publish=await_tag
        )
        seconds = _seconds_until(deadline)
        outcomes: list[Future[Any]] = [confirm, self.ended]
        wait(outcomes, seconds, FIRST_COMPLETED)
        if confirm.done():
            return confirm.result()
        if self.ended.done():
            raise self.ended.result()
        raise TimeoutError(f"no reply within {seconds:.0f} s")

    def consume(self, queue_name: str, prefetch: int, receive: Receiver, deadline: float) -> None:
        """Subscribe to a queue. `receive` runs in pika's thread, and may still run after `close`."""
        channel = self._open_channel(deadline)
        channel.add_on_cancel_callback(lambda _: self._end(ConsumerCancelled()))
        channel.basic_qos(prefetch_count=prefetch, timeout=_seconds_until(deadline))
        channel.basic_consume(queue_name, receive, timeout=_seconds_until(deadline))

    def close(self, *, is_responding: bool = True) -> None:
        """Send what is queued, disconnect, and wait for pika's threads to end."""
        self._pika.disconnect(_CLOSE_SECONDS if is_responding else 0)
        self._pika.join()

    def abandon(self) -> None:
        """Disconnect without waiting, as a finalizer must. A forked child leaves its parent's connection."""
        if os.getpid() == self._pid:
            self._pika.disconnect(_CLOSE_SECONDS)

    def _open_channel(self, deadline: float) -> Channel:
        channel = self._pika.channel(timeout=_seconds_until(deadline))
        # Only the inner channel tells why the broker has closed it, as for a missing permission.
        watch = partial(channel._channel.add_on_close_callback, lambda _, reason: self._end(reason))  # noqa: SLF001
        self._pika.add_callback_threadsafe(watch)
        return channel

    def _end(self, reason: BaseException) -> None:
        with self._ending:
            if not self.ended.done():
                self.ended.set_result(reason)

    def _on_return(self, *_: object) -> None:
        # A return has no tag, and is followed by an ack, which then finds nothing to confirm.
        for tag in list(self._confirms):
            self._confirms.pop(tag).set_exception(Returned("no queue takes this event type"))

    def _on_confirm(self, frame: pika.frame.Method[Basic.Ack | Basic.Nack]) -> None:
        answer = frame.method
        for tag in list(self._confirms):
            if tag == answer.delivery_tag or (answer.multiple and tag < answer.delivery_tag):
                confirm = self._confirms.pop(tag)
                if isinstance(answer, Basic.Ack):
                    confirm.set_result(None)
                else:
                    confirm.set_exception(
                        Nacked("a queue has rejected the event, perhaps because it is full")
                    )


class _PikaConnection(pika.Connection):
    """
    Adds a close that releases everything.

    pika's own leaves the socket open if the broker does not answer, so that the broker keeps the
    unacknowledged messages. It never closes its event loop's sockets, each of which is a `ResourceWarning`.
    """

    def __init__(self, parameters: pika.URLParameters) -> None:
        try:
            # The parameters limit the time to connect, and the prefetch limits the work queue.
            super().__init__(parameters, timeout=None, work_queue_maxsize=0)
        except KeyboardInterrupt, SystemExit:
            self.disconnect(0)
            raise
        self.add_callback_threadsafe(mute_pika_in_this_thread)

    def disconnect(self, seconds: float) -> None:
        """Begin to close, and drop the connection if the broker has not agreed within these seconds."""

        def begin() -> None:
            self._connection.ioloop.call_later(seconds, self._drop)
            if self.is_open:
                self.close()

        self._connection.ioloop.add_callback_threadsafe(begin)

    def join(self) -> None:
        self._ioloop_thread.join(2 * _CLOSE_SECONDS)

    def _drop(self) -> None:
        if not self._connection.is_closed:
            self._connection._terminate_stream(AMQPConnectionError("dropped by the client"))  # noqa: SLF001

    @override
    def _clean_up_after_ioloop(self, contain: bool) -> None:
        self._drop()
        # The socket is closed in a callback.
        self._connection.ioloop.process_timeouts()
        self._connection.ioloop.close()
        super()._clean_up_after_ioloop(contain)


def _seconds_until(deadline: float) -> float:
    return max(deadline - time.monotonic(), 0)
