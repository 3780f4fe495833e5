"""
Moves events from shops' queues into the database, where they wait for their endpoints.

Only ids are taken from a message, so whoever controls the broker cannot get a forged or foreign event signed.
A message is acknowledged once its deliveries are committed, whatever the state of the endpoint.
"""

import threading
import time
from collections import defaultdict
from collections.abc import Callable, Collection
from datetime import timedelta
from typing import Final
from uuid import UUID

import msgspec
import structlog
from pika.exceptions import ChannelClosedByBroker
from sqlalchemy import Engine
from sqlalchemy.exc import SQLAlchemyError

from infra.backoff import backoff_seconds
from infra.failpoints import failpoint
from infra.outages import Outage, cause_of
from infra.postgres.polling import poll
from infra.rabbitmq.amqp import CONNECTION_ERRORS, connect
from infra.rabbitmq.connection import BrokerConnection, Received
from infra.rabbitmq.topology import shop_queue
from ledger.ids import ShopId
from workers.runtime.failures import describe_failure
from workers.webhooks import delivery_store, store

log = structlog.get_logger(__name__)

_PREFETCH_MESSAGES: Final = 64
_REFRESH_SECONDS: Final = 0.5
_LOOK_AGAIN_SECONDS: Final = 5.0
_CHECK_SECONDS: Final = 60.0
_BROKER_SECONDS: Final = 10.0
_OUTAGES: Final[tuple[type[BaseException], ...]] = (SQLAlchemyError, *CONNECTION_ERRORS)
# Far longer than an event takes from its transaction to its queue.
_MISSED_AFTER: Final = timedelta(minutes=5)


type _Wake = Callable[[ShopId | None], None]


class _Named(msgspec.Struct):
    id: UUID


_DECODER: Final = msgspec.json.Decoder(_Named | list[_Named])


def read_event_ids(body: bytes) -> list[UUID]:
    """Return the ids of a message's events; none if it is not a message of events."""
    try:
        decoded = _DECODER.decode(body)
    except msgspec.DecodeError, RecursionError, UnicodeError:
        return []
    return [event.id for event in (decoded if isinstance(decoded, list) else [decoded])]


def record_events(engine: Engine, shop_id: ShopId, event_ids: Collection[UUID]) -> bool:
    """Queue events for a shop's endpoint; return False if it has none, and they must stay in its queue."""
    with engine.begin() as connection:
        state = store.lock_shop(connection, shop_id)
        if state is None:
            return False
        if state.endpoint.url is None:
            return True
        unknown = len(event_ids) - delivery_store.insert_deliveries(connection, state, event_ids)
    if unknown:
        # After a restore, the replay books and publishes such events again.
        log.warning("webhook_events_unknown", shop=shop_id, events=unknown)
    return True


def check_for_missed(engine: Engine, shop_id: ShopId) -> bool:
    """
    Queue a page of the events that never came through the shop's queue; return whether more may be left.

    A database restore forgets deliveries whose messages were acknowledged, a broker can lose its disk, and
    another consumer can take messages. Call this only while the queue is empty, or its events are sent twice.
    """
    with engine.begin() as connection:
        state = store.lock_shop(connection, shop_id)
        if state is None:
            return False
        until = end = max(state.checked_until, state.now - _MISSED_AFTER)
        missed = 0
        if state.endpoint.url is not None:
            end = delivery_store.find_page_end(connection, state, until)
            missed = delivery_store.insert_missed(connection, state, end)
        store.write_checked(connection, shop_id, end)
        has_more = delivery_store.delete_ended(connection, shop_id, end) or end < until
    if missed:
        log.warning("webhook_events_recovered", shop=shop_id, events=missed)
    return has_more


class Intake:
    """Consumes the queue of every shop that has an endpoint. For `wake`, see `Sender.wake`."""

    def __init__(self, engine: Engine, broker_url: str, wake: _Wake) -> None:
        self._engine = engine
        self._broker_url = broker_url
        self._wake = wake
        self.problem: str | None = "not connected to the broker yet"

    def run(self, stopping: threading.Event) -> None:
        """Consume until the process stops. After a failure, closing the connection requeues its messages."""
        outage = Outage("webhook intake")
        failures = 0
        while not stopping.is_set():
            try:
                with connect(
                    self._broker_url, name="holdfast-webhooks", answer_seconds=_BROKER_SECONDS
                ) as connection:
                    consumer = _Consumer(self._engine, connection, self._wake)
                    while not stopping.is_set():
                        consumer.work()
                        self.problem = None
                        failures = 0
                        outage.end()
            except _OUTAGES as error:
                self.problem = f"the broker or database is unavailable ({describe_failure(error)})"
                if outage.record(cause_of(error)):
                    log.warning("webhook_intake_waits", because=describe_failure(error))
                failures += 1
            stopping.wait(backoff_seconds(failures, first=0.2, most=5.0))


class _Consumer:
    """The subscriptions of one broker connection."""

    def __init__(self, engine: Engine, connection: BrokerConnection, wake: _Wake) -> None:
        self._engine = engine
        self._connection = connection
        self._wake = wake
        self._channel = connection.channel()
        self._channel.basic_qos(prefetch_count=_PREFETCH_MESSAGES)
        self._shop_by_queue: dict[str, ShopId] = {}
        self._consumer_tags: dict[ShopId, str] = {}
        # By shop: the delivery tag and the event ids of each unacknowledged message.
        self._received: defaultdict[ShopId, dict[int, list[UUID]]] = defaultdict(dict)
        self._look_at: dict[ShopId, float] = {}
        self._refresh_at = 0.0

    def work(self) -> None:
        """Record the messages that have arrived, or wait briefly for some."""
        if time.monotonic() >= self._refresh_at:
            self._refresh()
            self._refresh_at = time.monotonic() + _REFRESH_SECONDS
        received = self._channel.take(_REFRESH_SECONDS)
        while received is not None:
            self._receive(received)
            received = self._channel.take(0)
        while self._received:
            self._record(*self._received.popitem())

    def _receive(self, received: Received) -> None:
        shop_id = self._shop_by_queue[received.queue]
        event_ids = self._received[shop_id][received.tag] = read_event_ids(received.body)
        if not event_ids:
            log.warning("webhook_message_unreadable", shop=shop_id)

    def _record(self, shop_id: ShopId, messages: dict[int, list[UUID]]) -> None:
        failpoint("webhook: before record")
        is_recorded = record_events(self._engine, shop_id, {id_ for ids in messages.values() for id_ in ids})
        failpoint("webhook: recorded")
        self._wake(shop_id)
        if not is_recorded:
            self._unsubscribe(shop_id)
        for tag in messages:
            if is_recorded:
                self._channel.basic_ack(tag)
            else:
                self._channel.basic_nack(tag, requeue=True)

    def _refresh(self) -> None:
        """Follow changes of endpoints, report deliveries that others queued, and look at queues in turn."""
        shops, has_undelivered = poll(self._engine, store.find_shops)
        if has_undelivered:
            self._wake(None)
        for shop_id, tag in list(self._consumer_tags.items()):
            if shop_id not in shops or tag not in self._channel.consumer_tags:
                self._unsubscribe(shop_id)
        deadline = time.monotonic() + _REFRESH_SECONDS / 2
        for shop_id in sorted(shops, key=lambda shop_id: self._look_at.get(shop_id, 0.0)):
            if time.monotonic() > deadline or self._look_at.get(shop_id, 0.0) > time.monotonic():
                break
            self._look_at[shop_id] = time.monotonic() + self._look(shop_id)

    def _look(self, shop_id: ShopId) -> float:
        """Subscribe to a shop's queue, or check for missed events; return the seconds until the next look."""
        queue = shop_queue(shop_id)[0].name
        try:
            # A missing queue closes the channel that asks for it, which must not be that of all consumers.
            ready = self._connection.shared_channel().queue_declare(queue, passive=True).method.message_count
        except ChannelClosedByBroker as error:
            log.warning("webhook_queue_unavailable", queue=queue, code=error.reply_code)
            return _LOOK_AGAIN_SECONDS
        if shop_id not in self._consumer_tags:
            self._shop_by_queue[queue] = shop_id
            self._consumer_tags[shop_id] = self._channel.consume(queue)
            return _REFRESH_SECONDS
        if ready:
            return _LOOK_AGAIN_SECONDS
        has_more = check_for_missed(self._engine, shop_id)
        return 0.0 if has_more else _CHECK_SECONDS

    def _unsubscribe(self, shop_id: ShopId) -> None:
        self._look_at.pop(shop_id, None)
        tag = self._consumer_tags.pop(shop_id, None)
        if tag is not None:
            self._channel.cancel(tag)
