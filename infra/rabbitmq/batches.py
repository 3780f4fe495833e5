"""Runs a batch of messages: first as a whole, then one by one, retrying or dead-lettering failures.

A message is acknowledged only when its work is committed, or when the broker has confirmed a copy in a retry
lane or the dead-letter queue. Otherwise the message stays unacknowledged and is redelivered.
"""

import random
import threading
import time
import traceback
from collections import deque
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from typing import Protocol

import structlog
from dramatiq import Message
from dramatiq.broker import MessageProxy

from infra.backoff import backoff_seconds
from infra.failpoints import failpoint
from infra.observability.metrics import MESSAGES
from infra.rabbitmq.availability import Availability
from infra.rabbitmq.messages import (
    Delivery,
    Failure,
    Outgoing,
    PublishBlocked,
    PublishOutcome,
    dead_letter_message,
    deferred_message,
    retry_message,
)
from infra.rabbitmq.publisher import Publisher, PublisherClosed
from infra.rabbitmq.session import Session
from infra.rabbitmq.topology import RECORDED_QUEUES

log = structlog.get_logger(__name__)

BatchHandler = Callable[[Sequence[Delivery]], None]
"""Handles deliveries. All are acknowledged if it returns, and none if it raises."""

FIRST_BACK_OFF_SECONDS = 0.2
MAX_BACK_OFF_SECONDS = 15.0
MAX_RETRY_SECONDS = 600
# After this many broken database sessions, the message itself is treated as the cause.
RECOVERIES_BEFORE_BLAME = 10
# If the database is writable but these messages still fail this often, they are postponed so that others run.
RECOVERIES_BEFORE_OTHERS = 3
POSTPONED_SECONDS = 15

_OUTAGES = frozenset({Failure.UNAVAILABLE, Failure.BROKEN})

# Message outcomes, as labelled in the metric.
_DONE = "done"
_RETRIED = "retried"
_DEAD_LETTER = "dead_letter"
BECOMES = (_DONE, _RETRIED, _DEAD_LETTER)


class Batch:
    """Messages for one actor that one channel delivered; each is acknowledged individually."""

    __slots__ = ("_session", "_tags", "blocked", "deliveries", "remaining", "rounds", "wait_until")

    def __init__(self, session: Session, tags: Sequence[int], deliveries: Sequence[Delivery]) -> None:
        self._session = session
        self._tags = tags
        self.deliveries = deliveries
        # The runner's remaining work while the batch is paused by a rejected publish.
        self.remaining: _Remaining | None = None
        self.blocked: PublishBlocked | None = None
        self.rounds = 0
        self.wait_until = 0.0

    @property
    def abandoned(self) -> bool:
        """Whether the channel is closed, so that the broker has requeued these messages."""
        return self._session.closed

    def settle(self, positions: Iterable[int]) -> None:
        """Acknowledge the messages at these positions, each at most once; their work must be committed."""
        self._session.settle([self._tags[position] for position in positions])

    def __repr__(self) -> str:
        # Dramatiq logs arguments while debugging; bodies stay out of logs.
        return f"<Batch of {len(self.deliveries)}>"


class Releasing(Protocol):
    """The consumer's interface for taking back a batch that is finished or paused."""

    def release(self, message: BatchMessage) -> None: ...


class BatchMessage(MessageProxy):
    """A batch wrapped as a Dramatiq message. Only built in process, never decoded from the wire."""

    def __init__(self, queue_name: str, actor_name: str, batch: Batch, consumer: Releasing) -> None:
        super().__init__(
            Message(queue_name=queue_name, actor_name=actor_name, args=(batch,), kwargs={}, options={})
        )
        self.batch = batch
        self.consumer = consumer


class UnknownCommand(Exception):
    """A message on one of our own queues whose type names none of the queue's commands."""


class MessagesDeferred(Exception):
    """
    A handler has committed its work, except for some messages that must be redelivered later.

    `delays_ms` is keyed by position among the deliveries that the handler was given.
    """

    def __init__(self, delays_ms: Mapping[int, int]) -> None:
        super().__init__(f"{len(delays_ms)} messages are deferred")
        self.delays_ms = delays_ms


class _GivenUp(Exception):
    """The process is stopping or the channel is closed; the remaining messages stay unacknowledged."""


@dataclass(frozen=True, slots=True)
class _Failed:
    position: int
    failure: Failure
    error: Exception


@dataclass(slots=True)
class _Remaining:
    """The remaining work of a batch: groups of positions to try, and retries or dead letters to publish."""

    to_try: list[Sequence[int]]
    to_send: list[tuple[int, Outgoing]]


class BatchRunner:
    """
    Runs handlers over batches, in any number of threads.

    Args:
        publisher: takes retries and dead letters.
        classify: maps an exception to a `Failure`.
        await_recovery: blocks until the database is writable or the event is set; returns whether the
            database was unavailable.
        describe: summarizes an outage in one line for the log.
        max_attempts: how often a message is tried in all.
        before_set_aside: called for a failed message before it is retried or dead-lettered. If it raises, the
            message stays unacknowledged and its queue pauses.
    """

    def __init__(
        self,
        publisher: Publisher,
        *,
        classify: Callable[[BaseException], Failure],
        await_recovery: Callable[[threading.Event], bool],
        describe: Callable[[BaseException], str],
        availability: Availability,
        stopping: threading.Event,
        max_attempts: int,
        publish_timeout_s: float,
        before_set_aside: Callable[[Delivery], None] = lambda _delivery: None,
    ) -> None:
        self._before_set_aside = before_set_aside
        self._publisher = publisher
        self._classify = classify
        self._await_recovery = await_recovery
        self._describe = describe
        self._availability = availability
        self._stopping = stopping
        self._max_attempts = max_attempts
        self._publish_timeout_s = publish_timeout_s

    def run(self, handle: BatchHandler, batch: Batch) -> None:
        """
        Settle every message of the batch, or leave it unacknowledged if it has to wait.

        If the broker rejects a publish that a message needs, `batch.blocked` names the target, and the batch
        must be run again after `batch.wait_until`. No thread is blocked meanwhile.
        """
        remaining = batch.remaining or _Remaining([range(len(batch.deliveries))], [])
        batch.remaining = batch.blocked = None
        try:
            blocked = self._process(handle, batch, remaining)
        except _GivenUp:
            log.info(
                "batch_handed_back",
                queue=batch.deliveries[0].queue_name,
                size=len(batch.deliveries),
                abandoned=batch.abandoned,
            )
            return
        if blocked is not None:
            batch.remaining = remaining
            batch.blocked = blocked
            batch.wait_until = time.monotonic() + _back_off_seconds(batch.rounds)
            batch.rounds += 1

    def _process(self, handle: BatchHandler, batch: Batch, remaining: _Remaining) -> PublishBlocked | None:
        """Process as much as possible; return the rejected publish that blocks the rest, if any."""
        blocked: PublishBlocked | None = None
        groups = deque(remaining.to_try)
        remaining.to_try = []
        postponed: list[_Failed] = []
        patient = True
        with ExitStack() as leaving:
            while groups:
                positions = groups.popleft()
                try:
                    failed = self._attempt(handle, batch, positions, patient=patient)
                except PublishBlocked as error:
                    blocked = error
                    remaining.to_try.append(positions)
                    continue
                except MessagesDeferred as deferred:
                    remaining.to_send += _defer(batch, positions, deferred.delays_ms)
                    continue
                if failed is None:
                    continue
                if len(positions) == 1 and (stays := self._must_stay(batch.deliveries[failed.position])):
                    blocked = stays
                    remaining.to_try.append(positions)
                    continue
                if len(positions) == 1:
                    postponed += [failed] if failed.failure is Failure.UNAVAILABLE else []
                    remaining.to_send.append(
                        (
                            failed.position,
                            self._retry_or_dead_letter(batch.deliveries[failed.position], failed),
                        )
                    )
                    continue
                self._log_one_by_one(batch, positions, failed)
                if patient and failed.failure is Failure.UNAVAILABLE:
                    # The database refused the whole batch: try each message once, with new batches suspended.
                    patient = False
                    leaving.enter_context(self._availability.suspended(self._describe(failed.error)))
                groups.extend([position] for position in positions)
        if postponed:
            log.warning(
                "messages_postponed",
                queue=batch.deliveries[0].queue_name,
                count=len(postponed),
                because=self._describe(postponed[0].error),
            )
        return self._publish_failures(batch, remaining) or blocked

    def _must_stay(self, delivery: Delivery) -> PublishBlocked | None:
        """Return what blocks a failed message from leaving its queue, if anything does."""
        try:
            self._before_set_aside(delivery)
        except Exception as error:  # noqa: BLE001 - whatever the cause, the message must stay
            log.warning("failure_not_recorded", queue=delivery.queue_name, because=self._describe(error))
            return PublishBlocked(Outgoing("the database", "", b""), PublishOutcome.REFUSED)
        return None

    def _log_one_by_one(self, batch: Batch, positions: Sequence[int], failed: _Failed) -> None:
        log.info(
            "batch_failed_tried_one_by_one",
            queue=batch.deliveries[0].queue_name,
            size=len(positions),
            error=type(failed.error).__name__,
            where=_where(failed.error),
        )

    def _attempt(
        self, handle: BatchHandler, batch: Batch, positions: Sequence[int], *, patient: bool = True
    ) -> _Failed | None:
        deliveries = batch.deliveries
        if len(positions) < len(deliveries):
            deliveries = [deliveries[position] for position in positions]
        futile = broken = 0
        while not batch.abandoned:
            try:
                handle(deliveries)
            except MessagesDeferred:
                raise
            except Exception as error:
                if isinstance(error, PublishBlocked) and self._publisher.connected:
                    raise
                failure = self._classify_failure(error)
                if failure not in _OUTAGES:
                    return _Failed(positions[0], failure, error)
                if failure is Failure.BROKEN and broken == RECOVERIES_BEFORE_BLAME:
                    return _Failed(positions[0], Failure.RETRY, error)
                was_down = self._recover(max(futile, broken) if patient else None, error)
                broken += failure is Failure.BROKEN
                futile = 0 if was_down else futile + 1
                if failure is Failure.UNAVAILABLE and futile >= (RECOVERIES_BEFORE_OTHERS if patient else 1):
                    return _Failed(positions[0], failure, error)
            else:
                failpoint("batch: before acknowledge")
                batch.settle(positions)
                failpoint("batch: acknowledged")
                MESSAGES.labels(batch.deliveries[0].queue_name, _DONE).inc(len(positions))
                return None
        raise _GivenUp

    def _classify_failure(self, error: Exception) -> Failure:
        if isinstance(error, UnknownCommand):
            return Failure.POISON
        try:
            return self._classify(error)
        except Exception:
            log.exception("failure_not_classified", error=type(error).__name__)
            return Failure.RETRY

    def _recover(self, rounds: int | None, error: Exception) -> bool:
        """Wait for the database to be writable, after a backoff if `rounds` is set; return if it was down."""
        with self._availability.suspended(self._describe(error)):
            if rounds is not None:
                self._back_off(rounds)
            was_down = self._await_recovery(self._stopping)
        if self._stopping.is_set():
            raise _GivenUp
        return was_down

    def _back_off(self, rounds: int) -> None:
        if self._stopping.wait(_back_off_seconds(rounds)):
            raise _GivenUp

    def _publish_failures(self, batch: Batch, remaining: _Remaining) -> PublishBlocked | None:
        """
        Publish retries and dead letters, and acknowledge each original after its copy is confirmed.

        If the broker rejects a publish, return the rejection that the rest must wait for. If the broker is
        unreachable, no queue can publish, so block and retry.
        """
        rounds = 0
        while remaining.to_send:
            if batch.abandoned:
                raise _GivenUp
            failpoint("retry: before publish")
            outcomes = self._publish([message for _, message in remaining.to_send])
            failpoint("retry: confirmed")
            answered = list(zip(remaining.to_send, outcomes, strict=True))
            batch.settle(position for (position, _), out in answered if out is PublishOutcome.CONFIRMED)
            refused = [(entry, out) for entry, out in answered if out is not PublishOutcome.CONFIRMED]
            remaining.to_send = [entry for entry, _ in refused]
            if refused and self._publisher.connected:
                (_, message), outcome = refused[0]
                return PublishBlocked(message, outcome)
            if refused:
                with self._availability.suspended("broker does not accept retries or dead letters"):
                    self._back_off(rounds)
                rounds += 1
        return None

    def _retry_or_dead_letter(self, delivery: Delivery, failed: _Failed) -> Outgoing:
        error = failed.error
        failure = failed.failure
        if failure is Failure.UNAVAILABLE:
            MESSAGES.labels(delivery.queue_name, _RETRIED).inc()
            return retry_message(delivery, delay_ms=_spread_ms(POSTPONED_SECONDS * 1000), counted=False)
        again = delivery.queue_name in RECORDED_QUEUES or (
            failure is Failure.RETRY and delivery.attempt + 1 < self._max_attempts
        )
        becomes = _RETRIED if again else _DEAD_LETTER
        MESSAGES.labels(delivery.queue_name, becomes).inc()
        # A dead letter needs manual review.
        write = log.warning if again else log.error
        write(
            "message_failed",
            queue=delivery.queue_name,
            type=delivery.type,
            message_id=delivery.message_id,
            attempt=delivery.attempt + 1,
            becomes=becomes,
            failure=failure.value,
            error=type(error).__name__,
            where=_where(error),
        )
        if again:
            message = retry_message(delivery, delay_ms=_retry_delay_ms(delivery.attempt))
        else:
            message = dead_letter_message(delivery, reason=_reason(failed, delivery))
        return message

    def _publish(self, messages: Sequence[Outgoing]) -> list[PublishOutcome]:
        try:
            return self._publisher.publish(messages, timeout_s=self._publish_timeout_s)
        except PublisherClosed:
            raise _GivenUp from None


def _defer(
    batch: Batch, positions: Sequence[int], delays_ms: Mapping[int, int]
) -> list[tuple[int, Outgoing]]:
    """Acknowledge the finished messages; return delayed copies of those that the handler deferred."""
    done = [position for index, position in enumerate(positions) if index not in delays_ms]
    batch.settle(done)
    MESSAGES.labels(batch.deliveries[0].queue_name, _DONE).inc(len(done))
    return [
        (positions[index], deferred_message(batch.deliveries[positions[index]], delay_ms=delay_ms))
        for index, delay_ms in delays_ms.items()
    ]


def _back_off_seconds(rounds: int) -> float:
    return backoff_seconds(rounds, first=FIRST_BACK_OFF_SECONDS, most=MAX_BACK_OFF_SECONDS)


def longest_retry_ms(attempt: int) -> int:
    """Return the longest delay that a message gets after this attempt has failed or was postponed."""
    return 2 * max(_shortest_retry_ms(attempt), POSTPONED_SECONDS * 1000)


def _retry_delay_ms(attempt: int) -> int:
    """Return 1-2 s, 2-4 s, ... up to 10-20 min; jitter keeps joint failures from retrying together."""
    return _spread_ms(_shortest_retry_ms(attempt))


def _shortest_retry_ms(attempt: int) -> int:
    doublings = min(attempt, 10)
    return min(1 << doublings, MAX_RETRY_SECONDS) * 1000


def _spread_ms(base_ms: int) -> int:
    return random.randint(base_ms, 2 * base_ms)  # noqa: S311 - spreads load, no secret


def _reason(failed: _Failed, delivery: Delivery) -> str:
    # Omit the error's text: a database error quotes the offending values.
    what = f"{type(failed.error).__name__} at {_where(failed.error)}"
    if failed.failure is Failure.POISON:
        return f"poison: {what}"
    return f"gave up after {delivery.attempt + 1} attempts: {what}"


def _where(error: BaseException) -> str:
    """Return the file and line that raised the error, without any of its data."""
    frames = traceback.extract_tb(error.__traceback__)
    return f"{Path(frames[-1].filename).name}:{frames[-1].lineno}" if frames else "unknown"
