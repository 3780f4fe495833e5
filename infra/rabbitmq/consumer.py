"""
Consume one queue and group its deliveries into batches (adaptive batching).

A consumer owns one connection at a time and buffers its deliveries. When no batch of the queue is in
progress, the next batch takes the buffered messages, up to a bound. Otherwise the batch grows until no batch
is in progress, until it is full, or, if a worker thread is free, until `GROW_SECONDS` after the last batch
began or ended. Batch size therefore follows the load. A buffer with messages for several actors does not
wait, because waiting would not enlarge the batch.

A batch belongs to the channel that delivered it. After a reconnect the same delivery tags mean other
messages, so an acknowledgement that comes late is dropped with its channel.
"""

import math
import threading
import time
from collections import OrderedDict, deque
from collections.abc import Callable
from functools import partial
from typing import NamedTuple, Self
from urllib.parse import unquote, urlsplit

import pika.exceptions
import structlog
from dramatiq.broker import Consumer, MessageProxy

from infra.backoff import backoff_seconds
from infra.observability.metrics import QUEUE_WAITS
from infra.rabbitmq.amqp import ACCESS_REFUSED, NOT_FOUND
from infra.rabbitmq.availability import Availability
from infra.rabbitmq.batches import Batch, BatchMessage
from infra.rabbitmq.leases import ConsumerLease
from infra.rabbitmq.messages import BACKGROUND_HEADER, Delivery, PublishBlocked
from infra.rabbitmq.probes import ProbeReport
from infra.rabbitmq.session import (
    LOST_SESSION,
    SUSPECT_DELIVERY_COUNT,
    Buffered,
    LeaderSilent,
    PublishingBlocked,
    Session,
    delivery_count,
)

log = structlog.get_logger(__name__)

# How long to hold unacknowledged messages during a database outage before requeuing them. RabbitMQ closes a
# channel whose messages stay unacknowledged for half an hour (`consumer_timeout`).
HOLD_SECONDS = 60.0
# How long to hold them while the queue is paused by a rejected publish (`PublishBlocked`). The broker counts
# requeues and dead-letters a message after `topology.WORK_QUEUE_DELIVERY_LIMIT` of them.
WAIT_SECONDS = 900.0
FIRST_RECONNECT_SECONDS = 0.2
MAX_RECONNECT_SECONDS = 10.0
# A batch is one transaction, and a message may name hundreds of orders or holds, so bytes are limited too.
# The limits fit about 2,000 full orders, or 4,000 named in commands: enough to amortize the cost of a
# transaction, and few enough to keep it short.
EVENT_BATCH_BYTES = 1536 << 10
COMMAND_BATCH_BYTES = 160 << 10
# About 2,000 holds named in commands: the work that a new order may have to wait for during a burst.
SHORT_BATCH_BYTES = 80 << 10
# A batch's fixed cost equals that of several hundred orders, so one large batch is faster than two small
# ones. But a batch that is blocked on a lock or a bank must not keep the other threads idle.
GROW_SECONDS = 0.1
# Prefetch limits only the number of messages, and a message may be 1 MiB. Above this many buffered bytes
# (thousands of single events, or about twenty of the largest messages) reading is throttled.
BUFFERED_BYTES = 16 << 20
# Maximum number of reads before a batch is built; one read returns about 100 KiB.
_MOST_READS = 16
# A connection that lasted this long resets the reconnect backoff.
STEADY_SECONDS = 10.0

ChooseActor = Callable[[Delivery], str]


class Gathering(NamedTuple):
    """
    The minimum interval between the starts of a queue's batches, while the next one can still grow.

    Each message of a batch adds `seconds` to the interval that follows it, up to `most_seconds`. So a busy
    queue gets large batches, and a sender who awaits each result is delayed least.
    """

    seconds: float = 0.0
    most_seconds: float = 0.0
    saved_seconds: float = 0.0
    """How much of those intervals an idle period saves up, so that the first batches after it do not wait."""
    only_marked: bool = False
    """Whether a message without `BACKGROUND_HEADER` ends the interval."""

    def interval_after(self, messages: int) -> float:
        return min(messages * self.seconds, self.most_seconds)


class _Waiting:
    """The buffered deliveries of one actor, in order, and the total size of their bodies."""

    __slots__ = ("buffered", "is_urgent", "size")

    def __init__(self) -> None:
        self.buffered: deque[Buffered] = deque()
        self.size = 0
        # Whether one of them is exempt from gathering.
        self.is_urgent = False


class QueueConsumer(Consumer):
    """The Dramatiq consumer of one queue, which groups its deliveries into batches.

    It reconnects by itself, so that an outage is one line in the log, not a stack trace every three seconds.

    Args:
        broker_url: AMQP URL.
        queue_name: must exist; workers declare nothing.
        choose_actor: which actor a delivery is for.
        batch_bound: most messages in one batch.
        batch_bytes: most body bytes in one batch; a single message may exceed the limit.
        prefetch: how many unacknowledged messages the channel may hold.
        batches_ahead: how many batches may be handed out and unfinished at once.
        idle_seconds: how long one call waits for messages.
        empty_seconds: how long it waits instead, if that is longer, while the consumer holds no message.
            Call `wake` after setting `stopping` to end that wait.
        gathering: how long batches wait to grow, if at all.
        report_probe: called, without blocking, for each probe before which everything is finished.
        new_lease: returns the lease for a new connection, or None if this queue needs no leases.
    """

    def __init__(
        self,
        broker_url: str,
        queue_name: str,
        *,
        choose_actor: ChooseActor,
        availability: Availability,
        stopping: threading.Event,
        on_nack: Callable[[str], None],
        batch_bound: int,
        batch_bytes: int,
        prefetch: int,
        batches_ahead: int,
        idle_seconds: float,
        empty_seconds: float = 0.0,
        gathering: Gathering | None = None,
        report_probe: Callable[[ProbeReport], None] = lambda _report: None,
        new_lease: Callable[[], ConsumerLease | None] = lambda: None,
    ) -> None:
        self._queue_name = queue_name
        self._open_session = partial(Session, broker_url, queue_name, prefetch, report_probe)
        self._new_lease = new_lease
        self._has_lost_leader = False
        self._choose_actor = choose_actor
        self._availability = availability
        self._stopping = stopping
        self._on_nack = on_nack
        self._batch_bound = batch_bound
        self._batch_bytes = batch_bytes
        self._batches_ahead = batches_ahead
        self._idle_seconds = idle_seconds
        self._empty_seconds = empty_seconds
        self._gathering = gathering or Gathering()
        self._prefetch = prefetch
        self._lock = threading.Lock()
        self._unfinished_batches = 0
        self._taken_at = self._gathers_until = -math.inf
        self._session: Session | None = None
        self._wait = QueueWait(queue_name)
        self._buffers: OrderedDict[str, _Waiting] = OrderedDict()
        self._failures = 0
        self._user = unquote(urlsplit(broker_url).username or "")
        # The reply code with which the broker last closed the channel.
        self._reply_code: int | None = None
        self._connect_at = 0.0
        self._asked_at = self._progress_at = time.monotonic()

    @property
    def silent_seconds(self) -> float:
        """Seconds since the consumer thread last polled."""
        return time.monotonic() - self._asked_at

    @property
    def stuck_seconds(self) -> float:
        """Seconds for which batches have been in progress without any of them finishing."""
        return time.monotonic() - self._progress_at if self._unfinished_batches else 0.0

    @property
    def connected(self) -> bool:
        session = self._session
        return session is not None and not session.closed

    @property
    def waits_for(self) -> str | None:
        """Describe the target that rejects publishes and so pauses this queue; None if it is not paused."""
        return self._wait.description

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> BatchMessage | None:
        """Return the next batch, or None if none became ready in time. An outage never raises."""
        self._asked_at = time.monotonic()
        deadline = self._asked_at + self._idle_seconds
        try:
            session = self._session or self._connect(deadline)
            if session is None:
                return None
            if self._stopping.is_set():
                session.stop_deliveries()
                self._buffers.clear()
            elif self._availability.closed_seconds > HOLD_SECONDS or self._wait.seconds > WAIT_SECONDS:
                log.info("messages_handed_back", queue=self._queue_name)
                self._drop_session()
                return None
            else:
                self._read_what_came(session)
                if (message := self._take(session)) is not None:
                    return message
            if self._awaits_only_deliveries(session):
                deadline = max(deadline, self._asked_at + self._empty_seconds)
            session.pump(self._pause_seconds(deadline), slowly=self._has_enough)
            self._sort(session)
            return self._take(session)
        except LOST_SESSION as error:
            self._lost(error)
            return None

    def ack(self, message: MessageProxy) -> None:
        """
        Release a finished or paused batch. Its settled messages are already acknowledged.

        Dramatiq also calls this method when the handler failed, so it acknowledges nothing.
        """
        if isinstance(message, BatchMessage):
            message.consumer.release(message)

    def nack(self, message: MessageProxy) -> None:
        """Report a bug and release the batch without losing it: Holdfast never rejects a message."""
        self._on_nack(f"a batch of {self._queue_name} was rejected by {message!r}")
        self.ack(message)

    def release(self, message: BatchMessage) -> None:
        """Take a batch back from a worker: it is either finished or paused by a rejected publish."""
        batch = message.batch
        with self._lock:
            if batch.blocked is None or batch.abandoned:
                self._wait.end(message)
            else:
                self._wait.add(message, batch.blocked, until=batch.wait_until)
            self._unfinished_batches -= 1
            self._progress_at = time.monotonic()
        self.wake()

    def wake(self) -> None:
        """End the current wait for deliveries. Thread-safe."""
        session = self._session
        if session is not None:
            session.wake()

    def close(self) -> None:
        self._drop_session()

    def _connect(self, deadline: float) -> Session | None:
        now = time.monotonic()
        if self._stopping.is_set() or not self._availability.open or now < self._connect_at:
            waits_until = min(deadline, self._connect_at) if self._connect_at > now else deadline
            self._stopping.wait(max(0.0, waits_until - now))
            if self._stopping.is_set():
                # `wait` returns at once when the flag is set; sleep to avoid a busy loop.
                time.sleep(0.01)
            return None
        session = self._open_session(self._new_lease(), doubts_leader=self._has_lost_leader)
        self._has_lost_leader = False
        self._session = session
        self._reply_code = None
        if self._failures:
            log.info("consumer_connected", queue=self._queue_name)
        return session

    def _lost(self, error: BaseException) -> None:
        session = self._session
        if session is not None and time.monotonic() - session.opened_at > STEADY_SECONDS:
            self._failures = 0
        if isinstance(error, LeaderSilent):
            self._has_lost_leader = True
        elif isinstance(error, PublishingBlocked | pika.exceptions.ChannelClosedByBroker):
            # The leader cannot be tested, and a resource alarm may last until the queue is consumed.
            self._has_lost_leader = False
        code = error.reply_code if isinstance(error, pika.exceptions.ChannelClosedByBroker) else None
        # Log once per state change, not once per attempt.
        is_new = code != self._reply_code
        self._reply_code = code or self._reply_code
        if code == NOT_FOUND:
            # The broker came back empty. Wait: only the topology declares queues.
            if is_new:
                log.error("queue_missing", queue=self._queue_name, do="run `holdfast topology apply`")
        elif code == ACCESS_REFUSED:
            if is_new:
                log.error(
                    "queue_access_refused",
                    queue=self._queue_name,
                    user=self._user,
                    error=error.args[1],
                    do="run `holdfast init`, or restore the permissions of this user",
                )
        elif session is not None or self._failures == 0:
            log.warning("consumer_connection_lost", queue=self._queue_name, error=repr(error))
        self._drop_session()
        pause = backoff_seconds(self._failures, first=FIRST_RECONNECT_SECONDS, most=MAX_RECONNECT_SECONDS)
        self._failures += 1
        self._connect_at = time.monotonic() + pause

    def _drop_session(self) -> None:
        session = self._session
        self._session = None
        self._buffers.clear()
        self._wait.forget()
        if session is not None:
            session.close()

    def _sort(self, session: Session) -> None:
        delivered = session.delivered
        while delivered:
            buffered = delivered.popleft()
            actor_name = self._choose_actor(buffered.delivery)
            waiting = self._buffers.get(actor_name)
            if waiting is None:
                waiting = self._buffers[actor_name] = _Waiting()
            waiting.buffered.append(buffered)
            waiting.size += len(buffered.delivery.body)
            if self._gathering.only_marked and BACKGROUND_HEADER not in buffered.delivery.headers:
                waiting.is_urgent = True

    @property
    def _buffered_bytes(self) -> int:
        return sum(waiting.size for waiting in self._buffers.values())

    @property
    def _has_enough(self) -> bool:
        return self._buffered_bytes > BUFFERED_BYTES

    def _gains_by_waiting(self) -> bool:
        """Whether waiting would let the next batch grow, without delaying another actor's messages."""
        waiting = next(iter(self._buffers.values()))
        return (
            len(self._buffers) == 1
            and waiting.size <= self._batch_bytes
            and len(waiting.buffered) < self._batch_bound
            and not waiting.buffered[0].delivery.redelivered
        )

    def _growing_seconds(self, now: float) -> float:
        """Return how many more seconds the next batch may grow."""
        # Half the prefetch is a backlog, which the broker delivers only as fast as it is acknowledged.
        has_backlog = 2 * sum(len(waiting.buffered) for waiting in self._buffers.values()) >= self._prefetch
        is_urgent = any(waiting.is_urgent for waiting in self._buffers.values())
        gathered_at = now if has_backlog or is_urgent else self._gathers_until
        if not self._unfinished_batches:
            return gathered_at - now
        if self._unfinished_batches >= self._batches_ahead - 1:
            # No worker thread is free until a running batch ends.
            return math.inf
        # Also measured from the end of a batch: the broker delivers more of a backlog only after the
        # acknowledgement, and the first few of those messages would otherwise get their own transaction.
        grown_at = max(self._taken_at, self._progress_at) + GROW_SECONDS
        return max(grown_at, gathered_at) - now

    def _awaits_only_deliveries(self, session: Session) -> bool:
        """Whether the consumer holds no message and expects no reply, so that a long wait delays nothing."""
        holds_messages = bool(self._buffers or self._unfinished_batches) or self._wait.active
        return self._may_hand_out and not (holds_messages or session.awaits_leader)

    def _pause_seconds(self, deadline: float) -> float:
        """Return how long to wait for deliveries; a finishing batch ends the wait early."""
        now = time.monotonic()
        seconds = deadline - now
        if self._takes_batches:
            seconds = min(seconds, self._growing_seconds(now))
        return max(0.0, seconds)

    @property
    def _takes_batches(self) -> bool:
        return bool(self._buffers) and self._may_hand_out and not self._wait.active

    @property
    def _may_hand_out(self) -> bool:
        return self._availability.open and not self._stopping.is_set()

    def _read_what_came(self, session: Session) -> None:
        """Read deliveries from the socket until none is pending or the buffer is full."""
        for _ in range(_MOST_READS):
            if self._has_enough:
                return
            session.pump(0)
            if not session.delivered:
                return
            self._sort(session)

    def _take(self, session: Session) -> BatchMessage | None:
        if self._may_hand_out and (again := self._wait.next_due()) is not None:
            with self._lock:
                self._begin_batch(time.monotonic(), messages=1)
            return again
        if not self._takes_batches:
            return None
        with self._lock:
            if self._unfinished_batches >= self._batches_ahead:
                return None
            now = time.monotonic()
            if self._growing_seconds(now) > 0 and self._gains_by_waiting():
                return None
            self._begin_batch(now, messages=len(next(iter(self._buffers.values())).buffered))
        actor_name, waiting = self._buffers.popitem(last=False)
        taken = self._cut(waiting)
        if waiting.buffered:
            # Move the actor to the back: the actors of one queue are served round-robin.
            self._buffers[actor_name] = waiting
        batch = Batch(
            session, [buffered.tag for buffered in taken], [buffered.delivery for buffered in taken]
        )
        return BatchMessage(self._queue_name, actor_name, batch, self)

    def _begin_batch(self, now: float, *, messages: int) -> None:
        if not self._unfinished_batches:
            self._progress_at = now
        self._unfinished_batches += 1
        self._taken_at = now
        saved_since = max(self._gathers_until, now - self._gathering.saved_seconds)
        self._gathers_until = min(saved_since, now) + self._gathering.interval_after(messages)

    def _cut(self, waiting: _Waiting) -> list[Buffered]:
        """
        Take the next batch, of at least one message, from the buffer.

        A redelivered message may be a poison message, so each redelivery halves the size limit of its batch,
        and from `SUSPECT_DELIVERY_COUNT` on it runs alone. Isolating every redelivery would turn one restart
        into thousands of transactions, and new messages would pile up until the next restart.
        """
        buffered = waiting.buffered
        taken: list[Buffered] = []
        size = 0
        most = self._batch_bound
        most_bytes = self._batch_bytes
        while buffered:
            delivery = buffered[0].delivery
            if delivery.redelivered:
                count = delivery_count(delivery.headers)
                most = 1 if count >= SUSPECT_DELIVERY_COUNT else min(most, self._batch_bound >> count)
                most_bytes = min(most_bytes, self._batch_bytes >> count)
            if taken and (len(taken) >= most or size + len(delivery.body) > most_bytes):
                break
            taken.append(buffered.popleft())
            size += len(delivery.body)
        waiting.size -= size
        return taken


class QueueWait:
    """
    The batches of one queue that are blocked by a rejected publish. No new batch starts until they finish.

    The messages stay unacknowledged. They hold no worker thread, because other queues need the threads.
    """

    def __init__(self, queue_name: str) -> None:
        self._queue_name = queue_name
        self._lock = threading.Lock()
        # Each batch's retry time; None while the retry is running.
        self._batches: dict[Batch, tuple[BatchMessage, float | None]] = {}
        self._waits_for: tuple[str, str] | None = None
        self._since = 0.0

    @property
    def active(self) -> bool:
        """Whether the queue is paused."""
        return bool(self._batches)

    @property
    def seconds(self) -> float:
        """Seconds since the queue was paused."""
        return time.monotonic() - self._since if self._batches else 0.0

    @property
    def description(self) -> str | None:
        """Describe the publish target that blocks the queue, and why; None if the queue is not paused."""
        waits_for = self._waits_for
        return None if waits_for is None else f"{self._queue_name} waits for {waits_for[0]} ({waits_for[1]})"

    def add(self, message: BatchMessage, blocked: PublishBlocked, *, until: float) -> None:
        """Pause a batch whose publish was rejected, until its next attempt is due."""
        with self._lock:
            if not self._batches:
                self._since = time.monotonic()
            self._batches[message.batch] = message, until
            self._report((blocked.waits_for, blocked.because.value))

    def next_due(self) -> BatchMessage | None:
        """Return a paused batch whose next attempt is due, if any."""
        with self._lock:
            now = time.monotonic()
            for message, until in self._batches.values():
                if until is not None and until <= now:
                    self._batches[message.batch] = message, None
                    return message
        return None

    def end(self, message: BatchMessage) -> None:
        """Record that a batch has finished, whether or not it was paused."""
        with self._lock:
            if self._batches.pop(message.batch, None) is not None and not self._batches:
                self._report(None)

    def forget(self) -> None:
        """Drop all waiting batches: the broker has requeued their messages."""
        with self._lock:
            self._batches.clear()
            self._report(None)

    def _report(self, waits_for: tuple[str, str] | None) -> None:
        """Update the metric and log once per state change."""
        before = self._waits_for
        self._waits_for = waits_for
        if waits_for == before:
            return
        if before is not None:
            QUEUE_WAITS.remove(self._queue_name, *before)
        if waits_for is not None:
            QUEUE_WAITS.labels(self._queue_name, *waits_for).set(1)
            log.error(
                "queue_waits",
                queue=self._queue_name,
                waits_for=waits_for[0],
                because=waits_for[1],
                do="see 'A queue is blocked' in the runbook",
            )
        else:
            log.info(
                "queue_goes_on",
                queue=self._queue_name,
                waited_seconds=round(time.monotonic() - self._since, 1),
            )
