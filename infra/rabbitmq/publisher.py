"""
Publishing with confirms: many messages in flight, an outcome for each, and no unbounded wait.

A dedicated thread owns the connection, so heartbeats are answered whatever the callers do, and any number of
threads may publish. Waiting for each confirm would cost a disk flush per message; a window of unconfirmed
messages shares the flushes. Each exchange has its own channel, so a missing exchange does not affect the
others.
"""

import math
import threading
import time
from collections import Counter, deque
from collections.abc import Callable, Sequence

import pika
import pika.spec
import structlog
from pika.channel import Channel
from pika.connection import Connection
from pika.frame import Method

from infra.backoff import backoff_seconds
from infra.observability.metrics import PUBLISHES_NOT_TAKEN, begin_at_zero
from infra.outages import Outage
from infra.rabbitmq.amqp import connection_parameters
from infra.rabbitmq.exchange_channel import (
    ClosedExchanges,
    ExchangeChannel,
    Place,
    PublishCall,
    PublishedMessage,
    refusal_of,
)
from infra.rabbitmq.exchange_names import (
    DEAD_LETTER_EXCHANGE,
    DELIVER_EXCHANGE,
    EVENTS_EXCHANGE,
    UNROUTED_EXCHANGE,
)
from infra.rabbitmq.messages import Outgoing, PublishOutcome
from infra.rabbitmq.pika_internals import abort

log = structlog.get_logger(__name__)

FIRST_RECONNECT_SECONDS = 0.1
MAX_RECONNECT_SECONDS = 5.0
CLOSE_SECONDS = 5.0
# How often a full window is scanned for messages whose callers have timed out.
EXPIRY_SCAN_SECONDS = 1.0
# A node that is cut off from its cluster may keep a connection open and never confirm. After this long
# without a confirm, the publisher reconnects, and may reach another node.
UNCONFIRMED_SECONDS = 12.0

# The metric labels of delay exchanges are created on their first message.
_EVERYBODYS_EXCHANGES = (DELIVER_EXCHANGE, DEAD_LETTER_EXCHANGE, UNROUTED_EXCHANGE, EVENTS_EXCHANGE)
_NOT_TAKEN = (
    PublishOutcome.REFUSED,
    PublishOutcome.UNROUTABLE,
    PublishOutcome.MISSING,
    PublishOutcome.FORBIDDEN,
    PublishOutcome.UNKNOWN,
)


class PublisherClosed(RuntimeError):
    """`publish` was called after `close`: a bug in the caller's shutdown order, not a broker problem."""


class UnencodableMessage(ValueError):
    """A header or property that AMQP cannot carry; sending it again cannot help."""


class Publisher:
    """
    Publishes persistent, mandatory, confirmed messages from any thread.

    Args:
        broker_url: AMQP URL.
        window: how many messages may be unconfirmed at once.
        name: what the broker's list of connections shows.
    """

    def __init__(self, broker_url: str, *, window: int = 512, name: str = "publisher") -> None:
        begin_at_zero(PUBLISHES_NOT_TAKEN, _EVERYBODYS_EXCHANGES, _NOT_TAKEN)
        self._parameters = connection_parameters(broker_url, name=name)
        self._window = window
        self._name = name
        self._waiting: deque[PublishedMessage] = deque()
        self._closed_exchanges = ClosedExchanges(name)
        self._lock = threading.Lock()
        self._thread: threading.Thread | None = None
        self._session: _PublishingSession | None = None
        self._closing = threading.Event()

    @property
    def connected(self) -> bool:
        """Whether messages can be sent right now."""
        session = self._session
        return session is not None and session.ready

    @property
    def blocked_because(self) -> str | None:
        """The broker's reason for blocking publishers (low memory or disk); None if not blocked."""
        session = self._session
        return session.blocked_because if session is not None else None

    def ping(self, *, timeout_s: float) -> bool:
        """Whether the broker answers now. A silent connection counts as `connected` until it times out."""
        session = self._session
        if session is None or not session.ready:
            return False
        answered = threading.Event()
        session.ping(answered.set)
        return answered.wait(timeout_s)

    def connect(self) -> None:
        """Connect in the background now, instead of at the first publish."""
        with self._lock:
            self._start()

    def _start(self) -> None:
        if self._thread is None:
            self._thread = threading.Thread(target=self._run, name=f"holdfast-{self._name}", daemon=True)
            self._thread.start()

    def publish(
        self, messages: Sequence[Outgoing], *, timeout_s: float = 10.0, counted: bool = True
    ) -> list[PublishOutcome]:
        """
        Publish messages and return their outcomes, in the order given.

        Returns within the timeout. A message without an answer by then is UNKNOWN, and is dropped if still
        unsent. `counted=False` keeps failures out of the metric, for example for an unroutable probe.

        Raises:
            UnencodableMessage: a message that AMQP cannot carry. The others may have been sent.
            PublisherClosed: after `close`.
        """
        if not messages:
            return []
        job = PublishCall(len(messages))
        with self._lock:
            if self._closing.is_set():
                raise PublisherClosed(f"publisher {self._name!r} is closed")
            self._waiting.extend(
                PublishedMessage(message, job, index) for index, message in enumerate(messages)
            )
            self._start()
        session = self._session
        if session is not None:
            session.wake()
        job.done.wait(timeout_s)
        job.expired = True
        if job.error is not None:
            raise UnencodableMessage(str(job.error)) from job.error
        outcomes = [outcome or PublishOutcome.UNKNOWN for outcome in job.outcomes]
        if counted:
            _count_what_was_not_taken(messages, outcomes)
        return outcomes

    def close(self) -> None:
        """Close the connection; what is unconfirmed becomes UNKNOWN. Safe to call twice."""
        with self._lock:
            self._closing.set()
            thread = self._thread
            session = self._session
        if session is not None:
            session.wake()
        if thread is not None and thread is not threading.current_thread():
            thread.join(CLOSE_SECONDS)

    def _run(self) -> None:
        outage = Outage("broker")
        failures = 0
        while not self._closing.is_set():
            session = _PublishingSession(
                self._parameters,
                waiting=self._waiting,
                closed_exchanges=self._closed_exchanges,
                window=self._window,
                closing=self._closing,
                name=self._name,
            )
            self._session = session
            try:
                session.run()
            except Exception as error:  # noqa: BLE001 - this thread must outlive every error
                session.lost_because = error
            finally:
                session.abandon()
            if self._closing.is_set():
                break
            if session.was_ready:
                outage.end()
            # By class: the text of a connection error differs with each attempt.
            if outage.record(type(session.lost_because).__name__):
                log.warning(
                    "publisher_connection_lost", publisher=self._name, error=repr(session.lost_because)
                )
            failures = 0 if session.was_ready else failures + 1
            pause = backoff_seconds(failures, first=FIRST_RECONNECT_SECONDS, most=MAX_RECONNECT_SECONDS)
            self._closing.wait(pause)
            self._drop_expired()
        while self._waiting:
            self._waiting.popleft().resolve(PublishOutcome.UNKNOWN)

    def _drop_expired(self) -> None:
        """Drop messages whose callers have timed out; nothing else does while the broker is unreachable."""
        for _ in range(len(self._waiting)):
            entry = self._waiting.popleft()
            if not entry.job.expired:
                self._waiting.append(entry)


class _PublishingSession:
    """The state of one connection. Only `wake` and `ping` run outside the publisher's thread."""

    def __init__(
        self,
        parameters: pika.URLParameters,
        *,
        waiting: deque[PublishedMessage],
        closed_exchanges: ClosedExchanges,
        window: int,
        closing: threading.Event,
        name: str,
    ) -> None:
        self._waiting = waiting
        self._closed_exchanges = closed_exchanges
        self._window = window
        self._closing = closing
        self._name = name
        self._channels: dict[Place, ExchangeChannel] = {}
        self._ping_channel: Channel | None = None
        self.blocked_because: str | None = None
        self._wake_pending = False
        self._stopped = False
        self._next_expiry_scan_at = 0.0
        self._ready_at = 0.0
        self.ready = False
        self.was_ready = False
        self.lost_because: BaseException | None = None
        self._connection = pika.SelectConnection(
            parameters,
            on_open_callback=self._on_open,
            on_open_error_callback=self._on_lost,
            on_close_callback=self._on_lost,
        )

    def run(self) -> None:
        self._connection.ioloop.start()

    def wake(self) -> None:
        """Wake the publisher's thread to send waiting messages; callable from any thread."""
        if self._stopped or self._wake_pending:
            return
        self._wake_pending = True
        self._connection.ioloop.add_callback_threadsafe(self._pump)

    def ping(self, on_answer: Callable[[], None]) -> None:
        """Send the broker a request that has no effect; callable from any thread."""
        if not self._stopped:
            self._connection.ioloop.add_callback_threadsafe(lambda: self._send_ping(on_answer))

    def _send_ping(self, on_answer: Callable[[], None]) -> None:
        if not self._connection.is_open:
            return
        channel = self._ping_channel
        if channel is None or channel.is_closed:
            self._ping_channel = self._connection.channel(on_open_callback=lambda _channel: on_answer())
        elif channel.is_open:
            channel.basic_qos(callback=lambda _frame: on_answer())

    def abandon(self) -> None:
        """Clean up after a lost connection: messages in flight will never be confirmed."""
        self._stopped = True
        self.ready = False
        for channel in self._channels.values():
            self._put_back(channel)
        self._channels.clear()

    def _on_open(self, connection: Connection) -> None:
        connection.add_on_connection_blocked_callback(self._on_blocked)
        connection.add_on_connection_unblocked_callback(self._on_unblocked)
        self.ready = self.was_ready = True
        log.info("publisher_connected", publisher=self._name)
        self._watch_confirms()
        self._pump()

    def _watch_confirms(self) -> None:
        oldest = min((channel.unconfirmed_since for channel in self._channels.values()), default=math.inf)
        if self.ready and time.monotonic() - max(oldest, self._ready_at) > UNCONFIRMED_SECONDS:
            abort(self._connection, TimeoutError(f"no confirm within {UNCONFIRMED_SECONDS:.0f} s"))
        else:
            self._connection.ioloop.call_later(EXPIRY_SCAN_SECONDS, self._watch_confirms)

    def _on_channel_end(self, channel: ExchangeChannel, reason: BaseException) -> None:
        if self._channels.get(channel.place) is channel:
            del self._channels[channel.place]
        self._put_back(channel)
        if self._connection.is_closing or self._connection.is_closed:
            return
        if refusal_of(reason) is None:
            # The channel closed for an unknown reason, so reconnect.
            self.lost_because = reason
            self.ready = False
            self._connection.close()
        else:
            self._pump()

    def _put_back(self, channel: ExchangeChannel) -> None:
        """Requeue a channel's unsent messages for another channel."""
        self._waiting.extendleft(reversed(list(channel.end(PublishOutcome.UNKNOWN))))

    def _on_lost(self, _connection: Connection, reason: BaseException) -> None:
        self.lost_because = self.lost_because or reason
        self.ready = False
        self._stopped = True
        self._connection.ioloop.stop()

    def _on_blocked(self, _connection: Connection, frame: Method[pika.spec.Connection.Blocked]) -> None:
        # The broker is low on memory or disk and stops reading from this connection until it unblocks it.
        self.blocked_because = str(frame.method.reason)
        self.ready = False
        log.warning("publisher_blocked_by_broker", publisher=self._name, reason=frame.method.reason)

    def _on_unblocked(self, _connection: Connection, _frame: object) -> None:
        self.blocked_because = None
        self.ready = True
        self._ready_at = time.monotonic()
        log.info("publisher_unblocked_by_broker", publisher=self._name)
        for channel in list(self._channels.values()):
            channel.flush()
        self._pump()

    def _pump(self) -> None:
        self._wake_pending = False
        if self._closing.is_set():
            if not (self._connection.is_closing or self._connection.is_closed):
                self._connection.close()
            return
        if not self.ready:
            return
        waiting = self._waiting
        room = self._free_slots()
        while waiting and room > 0:
            entry = waiting.popleft()
            if entry.job.expired:
                continue
            known = self._closed_exchanges.outcome_of(entry.message)
            if known is None:
                room -= 1
                self._channel_for(entry.message).add(entry)
            else:
                entry.resolve(known)

    def _free_slots(self) -> int:
        room = self._window - sum(map(len, self._channels.values()))
        now = time.monotonic()
        if room > 0 or not self._waiting or now < self._next_expiry_scan_at:
            return room
        # A queue that never confirms, for example without a quorum, must not fill the shared window.
        self._next_expiry_scan_at = now + EXPIRY_SCAN_SECONDS
        for channel in self._channels.values():
            channel.forget_expired()
        return self._window - sum(map(len, self._channels.values()))

    def _channel_for(self, message: Outgoing) -> ExchangeChannel:
        place = self._closed_exchanges.place_of(message)
        channel = self._channels.get(place)
        if channel is None:
            channel = self._channels[place] = ExchangeChannel(
                self._connection,
                place,
                closed=self._closed_exchanges,
                may_send=lambda: self.ready,
                on_capacity=self._on_capacity,
                on_end=self._on_channel_end,
            )
            begin_at_zero(PUBLISHES_NOT_TAKEN, (place[0],), _NOT_TAKEN)
        return channel

    def _on_capacity(self, channel: ExchangeChannel) -> None:
        if channel.place[1] is not None and not channel:
            # This channel only probed one routing key, which now uses the exchange's channel again.
            self._channels.pop(channel.place, None)
            channel.close()
        self._pump()


def _count_what_was_not_taken(messages: Sequence[Outgoing], outcomes: Sequence[PublishOutcome]) -> None:
    not_taken = Counter(
        (message.exchange, outcome.value)
        for message, outcome in zip(messages, outcomes, strict=True)
        if outcome is not PublishOutcome.CONFIRMED
    )
    for labels, count in not_taken.items():
        PUBLISHES_NOT_TAKEN.labels(*labels).inc(count)
