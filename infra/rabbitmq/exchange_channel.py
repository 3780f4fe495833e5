"""
The publisher's channels: one for the messages to each exchange.

RabbitMQ closes the channel on a publish to a missing or forbidden exchange. One channel per exchange keeps
that from affecting other exchanges. A new channel sends one message and checks that it is still open before
sending more, so a refusal is attributed to the right message. An exchange that was missing is probed with a
passive declare, and then given `SETTLE_SECONDS` to get its bindings.
"""

import itertools
import math
import re
import threading
import time
from collections import deque
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from http import HTTPStatus
from typing import Any

import pika
import pika.exceptions
import structlog
from pika.channel import Channel
from pika.frame import Method
from pika.spec import Basic

from infra.rabbitmq.amqp import PERSISTENT
from infra.rabbitmq.messages import Outgoing, PublishOutcome

log = structlog.get_logger(__name__)

# How long a refusal is cached.
RECHECK_SECONDS = 5.0
# Bounds the cache. External senders choose no routing key here, but a retry's key contains its delay.
MAX_CLOSED = 1_000

# AMQP's reply codes are HTTP's.
_OUTCOMES: dict[int, PublishOutcome] = {
    HTTPStatus.NOT_FOUND: PublishOutcome.MISSING,
    HTTPStatus.FORBIDDEN: PublishOutcome.FORBIDDEN,
}
_REMEDIES = {
    PublishOutcome.MISSING: "run `holdfast topology apply`",
    PublishOutcome.FORBIDDEN: "restore the worker user's permissions with `holdfast topology definitions`",
}
# Matches the reply when permission is missing for one routing key, not for the whole exchange.
_OF_ONE_KEY = re.compile(r"access to topic '(?P<key>[^']*)' in exchange")

Place = tuple[str, str | None]
"""An exchange, with a routing key if the broker refused only that key."""

# A re-declared exchange gets its bindings afterwards; a message published in between would be misrouted.
SETTLE_SECONDS = 1.0


class PublishCall:
    """One call of `Publisher.publish`, with the outcome of each of its messages."""

    __slots__ = ("done", "error", "expired", "outcomes", "remaining")

    def __init__(self, size: int) -> None:
        self.outcomes: list[PublishOutcome | None] = [None] * size
        self.remaining = size
        self.done = threading.Event()
        self.expired = False
        self.error: Exception | None = None

    def resolve(self, index: int, outcome: PublishOutcome) -> None:
        """Record the outcome of the message at `index`, unless it already has one."""
        if self.outcomes[index] is None:
            self.outcomes[index] = outcome
            self.remaining -= 1
            if not self.remaining:
                self.done.set()

    def fail(self, error: Exception) -> None:
        """End the `publish` call with an error, because one of its messages cannot be sent at all."""
        self.error = error
        self.done.set()


class PublishedMessage:
    """One message of a `publish` call, with its position in that call."""

    __slots__ = ("index", "job", "message", "returned", "sent_at")

    def __init__(self, message: Outgoing, job: PublishCall, index: int) -> None:
        self.message = message
        self.job = job
        self.index = index
        self.returned = False
        self.sent_at = math.inf

    def resolve(self, outcome: PublishOutcome) -> None:
        """Record the message's outcome."""
        self.job.resolve(self.index, outcome)


@dataclass(slots=True)
class _Closed:
    outcome: PublishOutcome
    since: float
    until: float


def refusal_of(reason: BaseException) -> tuple[PublishOutcome, str] | None:
    """Return the outcome and reply text if the broker closed the channel to refuse a publish."""
    if isinstance(reason, pika.exceptions.ChannelClosedByBroker):
        outcome = _OUTCOMES.get(reason.reply_code)
        return None if outcome is None else (outcome, reason.reply_text)
    return None


class ClosedExchanges:
    """
    A negative cache of exchanges that are missing or that this user may not write to.

    Each publish to such an exchange closes a channel, so the cached outcome is returned for a few seconds.
    Only the publisher's thread uses the cache; it outlives connections.
    """

    def __init__(self, publisher: str, *, clock: Callable[[], float] = time.monotonic) -> None:
        self._publisher = publisher
        self._clock = clock
        self._closed: dict[Place, _Closed] = {}

    def outcome_of(self, message: Outgoing) -> PublishOutcome | None:
        """Return the cached refusal for this message; None if the broker has to be tried."""
        if not self._closed:
            return None
        closed = self._closed.get(self.place_of(message))
        return closed.outcome if closed is not None and self._clock() < closed.until else None

    def is_missing(self, place: Place) -> bool:
        """Whether the broker's last reply about this exchange was that it does not exist."""
        closed = self._closed.get(place)
        return closed is not None and closed.outcome is PublishOutcome.MISSING

    def place_of(self, message: Outgoing) -> Place:
        """Return the key that selects a message's channel: its exchange, and sometimes its routing key."""
        of_one_key = (message.exchange, message.routing_key)
        return of_one_key if of_one_key in self._closed else (message.exchange, None)

    def close(self, exchange: str, outcome: PublishOutcome, reply: str) -> None:
        """Cache the broker's refusal of a publish to this exchange, and log it if it is new."""
        of_one_key = _OF_ONE_KEY.search(reply)
        place = (exchange, of_one_key["key"] if of_one_key else None)
        now = self._clock()
        known = self._closed.get(place)
        # Log once per state change, not once per message.
        if known is None or known.outcome is not outcome:
            log.error(
                "exchange_refuses",
                publisher=self._publisher,
                exchange=exchange,
                routing_key=place[1],
                outcome=outcome.value,
                reply=reply,
                do=_REMEDIES[outcome],
            )
        if len(self._closed) >= MAX_CLOSED:
            self._closed.pop(next(iter(self._closed)))
        self._closed[place] = _Closed(outcome, known.since if known else now, now + RECHECK_SECONDS)

    def open(self, place: Place) -> None:
        """Clear the cached refusal for this exchange and key, because the broker accepted a message."""
        closed = self._closed.pop(place, None)
        if closed is not None:
            log.info(
                "exchange_takes_again",
                publisher=self._publisher,
                exchange=place[0],
                routing_key=place[1],
                seconds=round(self._clock() - closed.since, 1),
            )


class ExchangeChannel:
    """
    The state of one channel. Delivery tags are per channel, so they are discarded with it.

    Args:
        connection: an open connection.
        place: the exchange, and optionally the routing key, that the channel serves.
        closed: the cache of refusals, which this channel updates.
        may_send: whether the connection is unblocked.
        on_capacity: called when messages are resolved, so that more can be sent.
        on_end: called once, with this channel and why it ended.
    """

    def __init__(
        self,
        connection: pika.SelectConnection,
        place: Place,
        *,
        closed: ClosedExchanges,
        may_send: Callable[[], bool],
        on_capacity: Callable[[ExchangeChannel], None],
        on_end: Callable[[ExchangeChannel, BaseException], None],
    ) -> None:
        self.place = place
        self._connection = connection
        self._closed = closed
        self._may_send = may_send
        self._on_capacity = on_capacity
        self._on_end = on_end
        self._channel: Channel | Any = None  # None until it is open; with `| Any` calls are still checked
        self._opening = False
        self._confirms = False
        self._proven = False
        self._backlog: deque[PublishedMessage] = deque()
        self._unconfirmed: dict[int, PublishedMessage] = {}
        self._oldest_tag = 1
        self.unconfirmed_since = math.inf
        """When the oldest unconfirmed message was sent, even if its caller has timed out."""
        self._tags = itertools.count(1)

    def __len__(self) -> int:
        """Return the number of unsent and unconfirmed messages."""
        return len(self._backlog) + len(self._unconfirmed)

    def add(self, entry: PublishedMessage) -> None:
        """Send a message as soon as the channel can."""
        self._backlog.append(entry)
        if not self._opening:
            self._opening = True
            self._connection.channel(on_open_callback=self._on_open)
        self.flush()

    def flush(self) -> None:
        """Send as much of the backlog as is currently allowed."""
        while self._backlog and self._confirms and self._may_send():
            if not self._proven and self._unconfirmed:
                return
            entry = self._backlog.popleft()
            if entry.job.expired:
                continue
            self._send(entry)

    def forget_expired(self) -> None:
        """Drop messages whose callers have timed out; late confirms for them are ignored."""
        self._unconfirmed = {
            tag: published for tag, published in self._unconfirmed.items() if not published.job.expired
        }
        self._backlog = deque(published for published in self._backlog if not published.job.expired)

    def end(self, outcome: PublishOutcome) -> Iterator[PublishedMessage]:
        """Resolve the unconfirmed messages with `outcome`, and yield the unsent ones."""
        self._confirms = False
        for entry in self._unconfirmed.values():
            entry.resolve(outcome)
        self._unconfirmed.clear()
        while self._backlog:
            yield self._backlog.popleft()

    def close(self) -> None:
        """Close a channel that has no pending messages."""
        self._confirms = False
        if self._channel is not None and self._channel.is_open:
            self._channel.close()

    def _on_open(self, channel: Channel) -> None:
        self._channel = channel
        channel.add_on_close_callback(self._on_closed)
        channel.add_on_return_callback(self._on_returned)
        channel.confirm_delivery(self._on_confirm, callback=self._on_confirm_mode)

    def _on_confirm_mode(self, _frame: object) -> None:
        if self._closed.is_missing(self.place):
            self._channel.exchange_declare(self.place[0], passive=True, callback=self._on_there)
        else:
            self._begin()

    def _on_there(self, _frame: object) -> None:
        self._connection.ioloop.call_later(SETTLE_SECONDS, self._begin)

    def _begin(self) -> None:
        if self._channel.is_open:
            self._confirms = True
            self.flush()

    def _on_closed(self, _channel: Channel, reason: BaseException) -> None:
        refusal = refusal_of(reason)
        if refusal is not None:
            outcome, reply = refusal
            self._closed.close(self.place[0], outcome, reply)
            if not self._proven:
                # Only one message was sent, so that message was refused.
                for entry in self._unconfirmed.values():
                    entry.resolve(outcome)
            if outcome is PublishOutcome.MISSING:
                # Never sent, and there is nowhere to send it.
                while self._backlog:
                    self._backlog.popleft().resolve(outcome)
        self._on_end(self, reason)

    def _send(self, entry: PublishedMessage) -> None:
        message = entry.message
        properties = pika.BasicProperties(
            content_type=message.content_type,
            headers=dict(message.headers) if message.headers else None,
            delivery_mode=PERSISTENT,
            message_id=message.message_id,
            type=message.type,
            priority=message.priority,
            user_id=message.user_id,
        )
        try:
            self._channel.basic_publish(
                message.exchange, message.routing_key, message.body, properties, mandatory=True
            )
        except pika.exceptions.AMQPConnectionError:
            self._backlog.appendleft(entry)
            raise
        except pika.exceptions.ChannelWrongStateError:
            self._backlog.appendleft(entry)
            self._confirms = False
        except Exception as error:  # noqa: BLE001 - pika encodes everything before it sends anything
            entry.job.fail(error)
        else:
            self._unconfirmed[next(self._tags)] = entry
            entry.sent_at = time.monotonic()
            self.unconfirmed_since = min(self.unconfirmed_since, entry.sent_at)
            if not self._proven:
                # A channel's methods run in order, so this call is answered only if the channel survives the
                # publish. A confirm proves the same, but waits for queues, which may never answer.
                self._channel.basic_qos(callback=self._on_alive)

    def _on_alive(self, _frame: object) -> None:
        if not self._proven:
            self._proven = True
            self._closed.open(self.place)
            self.flush()
            self._on_capacity(self)

    def _on_returned(
        self, _channel: Channel, method: Basic.Return, properties: pika.BasicProperties, body: bytes
    ) -> None:
        # A return precedes its confirm but does not identify the message. Mark the oldest match: identical
        # messages are interchangeable and have the same outcome.
        for entry in self._unconfirmed.values():
            message = entry.message
            if (
                not entry.returned
                and message.routing_key == method.routing_key
                and message.exchange == method.exchange
                and message.body == body
                and message.message_id == properties.message_id
            ):
                entry.returned = True
                return

    def _on_confirm(self, frame: Method[Basic.Ack | Basic.Nack]) -> None:
        method = frame.method
        refused = isinstance(method, pika.spec.Basic.Nack)
        last = method.delivery_tag
        tags = range(self._oldest_tag, last + 1) if method.multiple else (last,)
        for tag in tags:
            entry = self._unconfirmed.pop(tag, None)
            if entry is None:
                continue
            if refused:
                entry.resolve(PublishOutcome.REFUSED)
            elif entry.returned:
                entry.resolve(PublishOutcome.UNROUTABLE)
            else:
                entry.resolve(PublishOutcome.CONFIRMED)
        if method.multiple:
            self._oldest_tag = max(self._oldest_tag, last + 1)
        self.unconfirmed_since = next((entry.sent_at for entry in self._unconfirmed.values()), math.inf)
        self._on_capacity(self)
