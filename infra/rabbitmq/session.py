"""
One subscription to one queue on one connection: receives deliveries and sends acknowledgements.

Delivery tags are valid only on their channel, so all of a session's state ends with it.
"""

import threading
import time
from collections import deque
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, cast
from uuid import uuid4

import pika
import pika.exceptions
import structlog
from msgspec import Struct
from pika.channel import Channel
from pika.connection import Connection
from pika.spec import Basic

from infra.rabbitmq.amqp import CONNECTION_ERRORS, SOCKET_TIMEOUT_SECONDS, connection_parameters
from infra.rabbitmq.leases import RENEW_SECONDS, ConsumerLease
from infra.rabbitmq.messages import Delivery, delivery_from_wire
from infra.rabbitmq.pika_internals import ReadingConnection, take_all_deliveries, truncate_oversized_bodies
from infra.rabbitmq.probes import VOID_PROBE, Probe, ProbeReport, probe_message, read_probe

log = structlog.get_logger(__name__)

# A message redelivered this often may be a poison message. A consumer takes one message at a time until it
# sees a lower count, so that a crash counts against that message and not against hundreds of others. Lost
# connections also count, so a few in a row must not force a whole backlog to run one by one.
SUSPECT_DELIVERY_COUNT = 8
# How long a finished batch waits for an earlier one, so that one frame can acknowledge both.
ACK_PATIENCE_SECONDS = 0.1
# The read interval of a consumer whose buffer is full. Far below the 15 seconds that RabbitMQ waits for a
# reader before closing the connection; heartbeats also need these reads.
SLOW_READ_SECONDS = 1.0
# A node that is cut off from its cluster may keep its connections open and deliver nothing. So an idle
# consumer polls its queue, which only the queue's leader can answer, and reconnects if there is no answer.
IDLE_POLL_SECONDS = 15.0
LEADER_SECONDS = 8.0
_OPEN_SECONDS = 4 * SOCKET_TIMEOUT_SECONDS
_CLOSE_SECONDS = SOCKET_TIMEOUT_SECONDS
_LEASE_WAIT_SECONDS = 5.0
# For each step of testing the leader and of ending a lease.
_REPLY_SECONDS = 3.0


class ConsumerCancelled(Exception):
    """The broker ended the subscription: the queue was deleted, or its leader is gone."""


class LeaderSilent(TimeoutError):
    """The connection is open, but the queue's leader does not answer."""


class PublishingBlocked(ConnectionError):
    """The session published during a resource alarm, so the broker no longer reads its connection."""


LOST_SESSION: tuple[type[BaseException], ...] = (ConsumerCancelled, *CONNECTION_ERRORS)


def delivery_count(headers: Mapping[str, object]) -> int:
    """Return how often a redelivered message has gone back to its queue, as the broker counts."""
    count = headers.get("x-delivery-count")
    return max(1, count) if isinstance(count, int) else 1


@dataclass(frozen=True, slots=True)
class Ack:
    """One acknowledgement frame."""

    tag: int
    multiple: bool


class TagTracker:
    """
    Tracks one channel's finished delivery tags, and acknowledges them in as few frames as possible.

    A `multiple` acknowledgement covers every tag up to its own, so it stays below the lowest unfinished tag.
    It must also name a tag that is still unacknowledged: otherwise RabbitMQ acknowledges all the channel's
    messages while searching for it, and then closes the channel.
    """

    def __init__(self) -> None:
        self._lowest_unfinished = 1
        # Tags above it: finished but unacknowledged, and acknowledged individually.
        self._finished: set[int] = set()
        self._acknowledged: set[int] = set()

    @property
    def waiting(self) -> bool:
        """Whether finished tags are still unacknowledged because a lower tag is unfinished."""
        return bool(self._finished)

    def is_finished_through(self, tag: int) -> bool:
        """Return whether this tag and all below it were finished by the last call of `acks`."""
        return tag < self._lowest_unfinished

    def finish(self, tags: Iterable[int]) -> None:
        """Mark tags as done, each once."""
        self._finished.update(tags)

    def acks(self, *, patient: bool) -> list[Ack]:
        """Return the acks to send; with `patient`, hold back tags that a `multiple` ack cannot cover."""
        finished = self._finished
        acknowledged = self._acknowledged
        tag = self._lowest_unfinished
        last = 0
        count = 0
        while True:
            if tag in finished:
                finished.discard(tag)
                last = tag
                count += 1
            elif tag in acknowledged:
                acknowledged.discard(tag)
            else:
                break
            tag += 1
        self._lowest_unfinished = tag
        acks = [Ack(last, multiple=count > 1)] if last else []
        if not patient:
            acks += [Ack(tag, multiple=False) for tag in sorted(finished)]
            acknowledged.update(finished)
            finished.clear()
        return acks


class Buffered(Struct, frozen=True, gc=False):
    """A buffered delivery that no worker has received yet, and its delivery tag."""

    tag: int
    delivery: Delivery


class Session:
    """
    One connection, channel and subscription. Only `settle`, `wake` and `closed` cross threads.

    Probes never reach an actor: `report_probe` gets each once all earlier deliveries are finished. With a
    `lease`, the session subscribes only once it holds the lease, and fails if it cannot renew it. It renews
    the lease only while it has unfinished deliveries or has just heard from the queue's leader. With
    `doubts_leader`, it takes the lease only once the leader has answered on this connection: releases would
    wait for a lease that was taken on an isolated node.

    Raises:
        pika.exceptions.AMQPError, OSError: the subscription could not be opened.
    """

    def __init__(
        self,
        broker_url: str,
        queue_name: str,
        prefetch: int,
        report_probe: Callable[[ProbeReport], None] = lambda _report: None,
        lease: ConsumerLease | None = None,
        *,
        doubts_leader: bool = False,
    ) -> None:
        self._queue_name = queue_name
        self._report_probe = report_probe
        self._probes: deque[tuple[int, Probe]] = deque()
        self._lease = lease
        self._id = lease.consumer_id if lease else uuid4()
        self._subscribed_at = 0.0
        self._prefetch = prefetch
        self._tracker = TagTracker()
        self._finished: deque[int] = deque()
        self._flush_pending = False
        self._patience: object | None = None
        self._lost_because: BaseException | None = None
        self._woken = False
        # Set by other threads to wake the loop from a throttled wait.
        self._called = threading.Event()
        self._careful = True
        self._widen = False
        self._stopped = False
        self._channel: Channel | Any = None  # None until it is open; with `| Any` calls are still checked
        self._consumer_tag: str | None = None
        self._consumers = 0
        self._closed = threading.Event()
        self._lock = threading.Lock()
        self.delivered: deque[Buffered] = deque()
        self.opened_at = self._heard_at = time.monotonic()
        # When the request was sent that the queue's leader has yet to answer.
        self._asked_at: float | None = None
        self._last_tag = 0
        self._has_news = False
        parameters = connection_parameters(broker_url, name=queue_name)
        if lease is not None:
            parameters.heartbeat = lease.heartbeat_seconds
        self._connection = ReadingConnection(
            parameters,
            on_open_callback=self._on_open,
            on_open_error_callback=self._on_lost,
            on_close_callback=self._on_lost,
        )
        self._loop = self._connection.ioloop
        self._loop.activate_poller()
        try:
            self._open(tests_leader=doubts_leader and lease is not None)
        except BaseException:
            self.close()
            raise

    @property
    def closed(self) -> bool:
        return self._closed.is_set()

    @property
    def awaits_leader(self) -> bool:
        """Whether the leader's answer to a request is outstanding; the lease's next renewal depends on it."""
        return self._asked_at is not None

    def pump(self, seconds: float, *, slowly: bool = False) -> None:
        """Process broker I/O until a delivery or wake-up arrives, or for at most `seconds`.

        `slowly` applies backpressure by leaving most data in the sockets, so that the broker keeps it. About
        100 KiB is read once a second, and on each `settle` or `wake`.

        Raises:
            ConsumerCancelled: the broker ended the subscription.
            pika.exceptions.AMQPError, OSError: the connection is gone.
        """
        if slowly:
            self._called.wait(min(seconds, SLOW_READ_SECONDS))
            self._called.clear()
            seconds = 0
        self._turn(seconds, lambda: self._woken or bool(self.delivered) or self._lost_because is not None)
        self._woken = False
        self._watch_leader()
        self._raise_if_lost()
        if self._widen:
            self._widen = self._careful = False
            self._unsubscribe(self._subscribe_wide)

    def stop_deliveries(self) -> None:
        """Stop deliveries. Unacknowledged messages stay so until they are settled or the session ends."""
        if not self._stopped:
            self._stopped = True
            self.delivered.clear()
            if self._consumer_tag is not None:
                self._unsubscribe()

    def settle(self, tags: Iterable[int]) -> None:
        """Acknowledge these delivery tags, from any thread; does nothing if the channel is closed."""
        self._finished.extend(tags)
        if not self._flush_pending:
            self._flush_pending = True
            self._call(self._flush)

    def wake(self) -> None:
        """Make `pump` return soon, from any thread."""
        self._call(self._wake_up)

    def close(self) -> None:
        """End the session: send pending acks; the broker requeues unacknowledged messages."""
        with self._lock:
            if self._closed.is_set():
                return
            self._closed.set()
        try:
            if self._channel is not None and self._channel.is_open:
                self._flush(patient=False)
                if self._lease is not None and self._lease.is_usable and self._hand_back():
                    self._lease.end(wait_seconds=_REPLY_SECONDS)
            if not (self._connection.is_closed or self._connection.is_closing):
                self._connection.close()
            # A channel that waits for its queue's leader does not answer.
            self._turn(0 if self._asked_at else _CLOSE_SECONDS, lambda: bool(self._connection.is_closed))
        except CONNECTION_ERRORS as error:
            # The session is closed either way; unacknowledged messages are redelivered.
            log.debug("session_close_failed", queue=self._queue_name, error=repr(error))
        finally:
            with suppress(*CONNECTION_ERRORS):
                self._connection.cut()
            self._loop.deactivate_poller()
            self._loop.close()

    def _open(self, *, tests_leader: bool) -> None:
        self._await(_OPEN_SECONDS, lambda: self._channel is not None)
        if self._channel is None:
            raise TimeoutError(f"no subscription to {self._queue_name} within {_OPEN_SECONDS:.0f} s")
        if tests_leader:
            # A rejection counts as an answer, because a full queue needs its consumers.
            self._publish_void_probe(self._channel)
        # Not earlier: a process that cannot reach the broker must not hold a lease.
        self._keep_lease(wait_seconds=_LEASE_WAIT_SECONDS)
        self._raise_if_lost()
        self._subscribe(1)
        self._await(LEADER_SECONDS, lambda: self._consumer_tag is not None)
        if self._consumer_tag is None:
            raise self._leader_silent(LEADER_SECONDS)

    def _hand_back(self) -> bool:
        """
        Close the channel; return whether the queue's leader is known to get its messages back.

        An isolated node confirms a close too, while the cluster keeps the messages for this consumer. So the
        leader must confirm a publish through the same node afterwards.
        """
        if self._lost_because is not None or self.awaits_leader:
            return False
        self._stopped = True
        self._channel.close()
        self._await(_CLOSE_SECONDS, lambda: bool(self._channel.is_closed))
        if not self._channel.is_closed:
            raise self._leader_silent(_CLOSE_SECONDS)
        channel = self._request(lambda reply: self._connection.channel(on_open_callback=reply))
        channel.add_on_close_callback(self._on_channel_closed)
        queue = self._request(
            lambda reply: channel.queue_declare(self._queue_name, passive=True, callback=reply)
        ).method
        # The last consumer leaves a drained queue empty.
        return bool(queue.message_count or queue.consumer_count) and self._publish_void_probe(channel)

    def _publish_void_probe(self, channel: Channel) -> bool:
        """Return whether a majority of the queue's replicas stored the probe; raise if there is no answer."""
        probe = probe_message(self._queue_name, VOID_PROBE)
        properties = pika.BasicProperties(type=probe.type, priority=probe.priority)
        confirms: list[Any] = []
        self._connection.add_on_connection_blocked_callback(lambda *_: self._lose(PublishingBlocked()))
        self._request(lambda reply: channel.confirm_delivery(confirms.append, callback=reply))
        channel.basic_publish(probe.exchange, probe.routing_key, probe.body, properties)
        return isinstance(self._await_reply(confirms).method, Basic.Ack)

    def _request(self, send: Callable[[Callable[[Any], None]], object]) -> Any:  # noqa: ANN401 - any frame
        replies: list[Any] = []
        send(replies.append)
        return self._await_reply(replies)

    def _await_reply(self, replies: list[Any]) -> Any:  # noqa: ANN401 - any frame
        self._asked_at = time.monotonic()
        self._await(_REPLY_SECONDS, lambda: bool(replies))
        if not replies:
            raise self._leader_silent(_REPLY_SECONDS)
        self._asked_at = None
        return replies[0]

    def _await(self, seconds: float, enough: Callable[[], bool]) -> None:
        """Like `_turn`, but raise as soon as the session is lost."""
        self._turn(seconds, lambda: enough() or self._lost_because is not None)
        self._raise_if_lost()

    def _turn(self, seconds: float, enough: Callable[[], bool]) -> None:
        """Run the I/O loop until `enough()` is true or `seconds` have passed."""
        late = False

        def end() -> None:
            nonlocal late
            late = True

        timer = self._loop.call_later(seconds, end)
        try:
            while not (late or enough()):
                self._connection.begin_turn()
                self._loop.poll()
                self._loop.process_timeouts()
        finally:
            self._loop.remove_timeout(timer)

    def _watch_leader(self) -> None:
        """Poll the queue if it has been silent, and keep the lease while its leader is known to answer."""
        now = time.monotonic()
        # Deliveries come from the leader too, and a consumer that holds some must be awaited in any case.
        if self._has_news or self._stopped or not self._tracker.is_finished_through(self._last_tag):
            self._heard_at = now
            self._has_news = False
        is_silent = now - self._heard_at > (RENEW_SECONDS if self._lease else IDLE_POLL_SECONDS)
        if self._asked_at is None:
            if is_silent and self._channel.is_open:
                self._asked_at = now
                self._channel.basic_get(self._queue_name, self._on_polled)
        elif is_silent and now - self._asked_at > LEADER_SECONDS:
            self._lose(self._leader_silent(LEADER_SECONDS))
        self._keep_lease(renews=not is_silent)

    def _leader_silent(self, seconds: float) -> LeaderSilent:
        return LeaderSilent(f"the leader of {self._queue_name} did not answer within {seconds:.0f} s")

    def _keep_lease(self, *, renews: bool = True, wait_seconds: float = 0.0) -> None:
        if self._lease is None:
            return
        if renews:
            self._lease.renew(wait_seconds=wait_seconds)
        if not self._lease.is_usable:
            self._lose(TimeoutError("the consumer's lease could not be stored in the database"))

    def _raise_if_lost(self) -> None:
        if self._lost_because is not None:
            raise self._lost_because

    def _call(self, function: Callable[[], None]) -> None:
        with self._lock:
            # If the channel is closed, the broker has already requeued these messages.
            if not self._closed.is_set():
                self._loop.add_callback_threadsafe(function)
                self._called.set()

    def _wake_up(self) -> None:
        self._woken = True

    def _flush(self, *, patient: bool = True) -> None:
        self._flush_pending = False
        finished = self._finished
        self._tracker.finish([finished.popleft() for _ in range(len(finished))])
        # A closing channel accepts no more frames; unacknowledged messages are redelivered.
        with suppress(pika.exceptions.ChannelWrongStateError):
            for ack in self._tracker.acks(patient=patient):
                self._channel.basic_ack(ack.tag, multiple=ack.multiple)
        while self._probes and self._tracker.is_finished_through(self._probes[0][0]):
            _, probe = self._probes.popleft()
            # The broker may not count a consumer that is between two subscriptions.
            if self._consumer_tag is not None:
                self._report_probe(ProbeReport(self._queue_name, self._id, self._subscribed_at, probe))
        if self._patience is None and self._tracker.waiting:
            self._patience = self._loop.call_later(ACK_PATIENCE_SECONDS, self._lose_patience)

    def _lose_patience(self) -> None:
        self._patience = None
        self._flush(patient=False)

    # --- what pika calls back -------------------------------------------------

    def _on_open(self, connection: Connection) -> None:
        self._connection.limit_tls_reads()
        connection.channel(on_open_callback=self._on_channel_open)

    def _on_channel_open(self, channel: Channel) -> None:
        self._channel = channel
        truncate_oversized_bodies(channel)
        # A delivery that this session never saw would stay unfinished, and no later probe would be reported.
        take_all_deliveries(channel, self._on_delivery)
        channel.add_callback(self._on_answer, [Basic.GetEmpty], one_shot=False)
        channel.add_on_close_callback(self._on_channel_closed)
        channel.add_on_cancel_callback(self._on_cancelled)

    def _on_channel_closed(self, _channel: Channel, reason: BaseException) -> None:
        # For instance a queue that does not exist.
        if not isinstance(reason, pika.exceptions.ChannelClosedByClient):
            self._lose(reason)

    def _on_lost(self, _connection: Connection, reason: BaseException) -> None:
        self._lose(reason)

    def _on_answer(self, _frame: object = None) -> None:
        self._asked_at = None
        self._has_news = True

    def _on_polled(
        self, channel: Channel, method: Basic.GetOk, properties: pika.BasicProperties, body: bytes
    ) -> None:
        """Accept a message that arrived just in time for a poll."""
        self._on_answer()
        self._on_delivery(channel, method, properties, body)
        # It may have overtaken deliveries that are still on their way, so a probe proves nothing.
        if self._probes and self._probes[-1][0] == method.delivery_tag:
            self._probes.pop()

    def _on_cancelled(self, _frame: object) -> None:
        self._lose(ConsumerCancelled(f"the broker cancelled the consumer of {self._queue_name}"))

    def _lose(self, reason: BaseException) -> None:
        if self._lost_because is None:
            known = isinstance(reason, LOST_SESSION)
            self._lost_because = reason if known else pika.exceptions.AMQPConnectionError(repr(reason))

    # --- the subscription -----------------------------------------------------

    def _subscribe(self, prefetch: int) -> None:
        self._consumers += 1
        self._asked_at = time.monotonic()
        consumer_tag = f"holdfast-{self._consumers}"
        self._channel.basic_qos(prefetch_count=prefetch)
        self._channel.basic_consume(
            self._queue_name,
            self._on_delivery,
            consumer_tag=consumer_tag,
            callback=lambda _frame: self._subscribed(consumer_tag),
        )

    def _subscribed(self, consumer_tag: str) -> None:
        self._consumer_tag = consumer_tag
        self._subscribed_at = time.monotonic()
        self._on_answer()
        if self._stopped:
            self._unsubscribe()

    def _subscribe_wide(self) -> None:
        if not self._stopped:
            self._subscribe(self._prefetch)

    def _unsubscribe(self, then: Callable[[], None] | None = None) -> None:
        consumer_tag = self._consumer_tag
        self._consumer_tag = None
        if consumer_tag is not None:
            self._channel.basic_cancel(consumer_tag, callback=(lambda _frame: then()) if then else None)

    def _on_delivery(
        self,
        _channel: Channel,
        method: Basic.Deliver | Basic.GetOk,
        properties: pika.BasicProperties,
        body: bytes,
    ) -> None:
        tag = cast("int", method.delivery_tag)
        headers = properties.headers or {}
        self._last_tag = tag
        self._has_news = True
        # On a first delivery the count header comes from the sender and is not trusted.
        is_suspect = method.redelivered and delivery_count(headers) >= SUSPECT_DELIVERY_COUNT
        self._widen = self._careful and not is_suspect
        if self._stopped:
            return
        delivery = delivery_from_wire(
            self._queue_name,
            cast("str", method.exchange),
            cast("str", method.routing_key),
            body,
            content_type=properties.content_type,
            type_=properties.type,
            headers=headers,
            message_id=properties.message_id,
            redelivered=method.redelivered,
            user_id=properties.user_id,
        )
        if (probe := read_probe(delivery)) is not None:
            # Its report would replace one that proves something.
            if probe != VOID_PROBE:
                self._probes.append((tag, probe))
            self.settle([tag])
        else:
            self.delivered.append(Buffered(tag, delivery))
