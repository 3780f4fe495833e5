"""
Count the events that wait in the inbound queues, also while a pool has no process.

The broker reports only a queue's number of messages, and a message has up to 256 events. But a queue is in
order of arrival: if 3 messages are ready, they are its last 3 in the stream of inbound messages. With 200, 50
and 1 events, the backlog is 251. The stream is read only while a queue has ready messages.
"""

from collections import deque
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from itertools import islice
from typing import Final, NamedTuple

import structlog
from sqlalchemy import Engine

from infra.messaging.queue_backlogs import QueueBacklog, store_backlogs
from infra.messaging.queue_progress import find_watermarks
from infra.postgres.polling import poll
from infra.rabbitmq.amqp import CONNECTION_ERRORS
from infra.rabbitmq.kept_inbound import KeptReader, kept_inbound
from infra.rabbitmq.messages import Delivery
from infra.rabbitmq.queue_depth import UNKNOWN_DEPTH, DepthRefused
from infra.rabbitmq.topology import QUEUE_OF_EVENT, RETAINED_QUEUES
from infra.settings import Settings
from schemas.envelope import TIMESTAMP_HEADER, MalformedMessage, parse_message

log = structlog.get_logger(__name__)

# A round does nothing unless the overdue scan has brought new depths.
PAUSE_SECONDS: Final = 0.5
_MESSAGES_A_ROUND: Final = 5_000
_BYTES_A_ROUND: Final = 16 * 1024 * 1024
_REMEMBERED_MESSAGES: Final = 100_000
# Covers the time between a look and its report, and the offset of the broker's clock.
_MARGIN: Final = timedelta(seconds=5)
# A queue without a watermark belongs to a new installation.
_WITHOUT_WATERMARK: Final = timedelta(minutes=5)
_SLOW_SCAN_SECONDS: Final = 30.0


class _Arrival(NamedTuple):
    at: datetime
    events: int


@dataclass(slots=True)
class _Queue:
    """When a queue was last known to be empty, and the messages that have arrived since."""

    empty_at: datetime
    arrivals: deque[_Arrival] = field(default_factory=lambda: deque(maxlen=_REMEMBERED_MESSAGES))

    def backlog(self, messages: int) -> QueueBacklog:
        """A message that the stream did not show, such as a retry, counts as one event since `empty_at`."""
        if not messages:
            return QueueBacklog(0, None)
        ready = list(islice(reversed(self.arrivals), messages))
        unknown = messages - len(ready)
        oldest_at = self.empty_at if unknown else ready[-1].at
        return QueueBacklog(unknown + sum(arrival.events for arrival in ready), oldest_at)


class BacklogMeter:
    """One relay's count. The overdue scan calls `note`, and a loop of its own `run_once`."""

    def __init__(self, settings: Settings, engine: Engine, now: Callable[[], datetime]) -> None:
        kept = kept_inbound(settings)
        self._reader = None if kept is None else KeptReader(str(settings.broker_url), kept.queue.name)
        self._engine = engine
        self._now = now
        self._valid_seconds = 2 * settings.sweep_seconds + _SLOW_SCAN_SECONDS
        self._noted: deque[Mapping[str, int]] = deque(maxlen=1)
        self._queues: dict[str, _Queue] = {}
        # The next offset to read, and a time before which nothing from there on has arrived.
        self._offset: int | None = None
        self._read_until = datetime.min.replace(tzinfo=UTC)
        self._has_stored_zeros = False

    def note(self, depth_of: Callable[[str], int]) -> None:
        """Take the queues' numbers of ready messages, without those that the broker did not report."""
        depths = {}
        for queue in RETAINED_QUEUES:
            try:
                depths[queue] = depth_of(queue)
            except DepthRefused as error:
                log.warning("backlog_not_counted", queue=queue, problem=str(error))
        self._noted.append({queue: depth for queue, depth in depths.items() if depth != UNKNOWN_DEPTH})

    def run_once(self) -> bool:
        """Store the backlogs if there are new depths. While nothing waits, this writes nothing."""
        if not self._noted:
            return False
        depths = self._noted.pop()
        now = self._now()
        for queue, messages in depths.items():
            if not messages:
                self._queues[queue] = _Queue(empty_at=now)
            elif queue not in self._queues:
                self._queues[queue] = _Queue(empty_at=self._find_start(queue, now))
        waiting = [self._queues[queue] for queue, messages in depths.items() if messages]
        if waiting:
            self._follow_stream(min(queue.empty_at for queue in waiting), now)
        else:
            self._offset = None
        if depths and (waiting or not self._has_stored_zeros):
            backlogs = {queue: self._queues[queue].backlog(messages) for queue, messages in depths.items()}
            with self._engine.begin() as connection:
                store_backlogs(connection, backlogs, seconds=self._valid_seconds)
            self._has_stored_zeros = not waiting
        return False

    def _find_start(self, queue: str, now: datetime) -> datetime:
        """Return the time from which to look for a backlog that is older than this relay."""
        if self._reader is None:
            return now
        return poll(self._engine, find_watermarks).get(queue, now - _WITHOUT_WATERMARK)

    def _follow_stream(self, since: datetime, now: datetime) -> None:
        """Read on in the stream; `since` is where to begin if this backlog is new."""
        if self._reader is None:
            return
        try:
            if self._offset is None:
                self._offset = self._reader.find_first(since - _MARGIN)
                self._read_until = since
            if self._offset is None:
                return
            end = self._reader.find_end()
            messages = self._reader.read(
                self._offset, end=end, most=_MESSAGES_A_ROUND, most_bytes=_BYTES_A_ROUND
            )
        except CONNECTION_ERRORS as error:
            log.warning("backlog_not_counted", error=type(error).__name__)
            return
        for message in messages:
            if queue := self._queues.get(QUEUE_OF_EVENT.get(message.delivery.routing_key, "")):
                arrived_at = _arrival_of(message.delivery, earliest=self._read_until, latest=now)
                queue.arrivals.append(_Arrival(arrived_at, _count_events(message.delivery)))
        size = sum(len(message.delivery.body) for message in messages)
        if len(messages) < _MESSAGES_A_ROUND and size < _BYTES_A_ROUND:
            self._offset = end
            self._read_until = now
        else:
            self._offset = messages[-1].offset + 1


def _count_events(delivery: Delivery) -> int:
    try:
        return len(parse_message(delivery.body, delivery.content_type))
    except MalformedMessage:
        return 1


def _arrival_of(delivery: Delivery, *, earliest: datetime, latest: datetime) -> datetime:
    """Return the sender's timestamp, within these limits: its clock may be wrong, and nothing is verified."""
    try:
        sent_at = datetime.fromtimestamp(int(str(delivery.headers.get(TIMESTAMP_HEADER))), UTC)
    except ValueError, OverflowError, OSError:
        return earliest
    not_too_early = max(sent_at, earliest)
    return min(not_too_early, latest)
