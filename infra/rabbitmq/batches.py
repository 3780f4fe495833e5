"""
Carrying out a batch: all at once, then one by one, and a way out for each message that cannot be done.

A message is acknowledged only when its work is committed, or when a confirmed copy of it rests in a retry
lane or in the dead-letter queue. Whatever else happens it stays unacknowledged, and the broker gives it to
somebody again.
"""

import random
import threading
import time
import traceback
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

import structlog

from infra.failpoints import failpoint
from infra.observability.metrics import MESSAGES
from infra.rabbitmq.availability import Availability
from infra.rabbitmq.batch import Batch
from infra.rabbitmq.messages import (
    Delivery,
    Failure,
    Outgoing,
    PublishOutcome,
    dead_letter_message,
    retry_message,
)
from infra.rabbitmq.publisher import Publisher, PublisherClosed
from infra.rabbitmq.topology import RECORDED_QUEUES
from infra.rabbitmq.way_out import WayOutClosed

log = structlog.get_logger(__name__)

BatchHandler = Callable[[Sequence[Delivery]], None]
"""Takes deliveries; when it returns they are done and acknowledged, when it raises none of them is."""

FIRST_BACK_OFF_SECONDS = 0.2
MAX_BACK_OFF_SECONDS = 15.0
MAX_RETRY_SECONDS = 600
# A message with which the session breaks so often takes the database away itself.
RECOVERIES_BEFORE_BLAME = 10
# The database takes writes and not these: after so many tries they make room for others, and come again.
RECOVERIES_BEFORE_OTHERS = 3
POSTPONED_SECONDS = 15

_OUTAGES = frozenset({Failure.UNAVAILABLE, Failure.BROKEN})

# What becomes of a message, as the metric calls it.
_DONE, _RETRIED, _DEAD_LETTER = BECOMES = ("done", "retried", "dead_letter")


class UnknownCommand(Exception):
    """A message on one of our own queues whose type names none of the queue's commands."""


class _GivenUp(Exception):
    """Stopping, or the channel is gone: leave what is left unacknowledged."""


@dataclass(frozen=True, slots=True)
class _Failed:
    position: int
    failure: Failure
    error: Exception


@dataclass(slots=True)
class _Rest:
    """What is left to do of a batch: positions to try together, and messages that have to go elsewhere."""

    to_try: list[Sequence[int]]
    to_send: list[tuple[int, Outgoing]]


class BatchRunner:
    """
    Runs handlers over batches, in any number of threads.

    Args:
        publisher: takes retries and dead letters.
        classify: what an exception calls for.
        await_recovery: blocks until the database takes writes, or the event is set; tells if it was away.
        describe: says in a line what an outage is, for the log.
        max_attempts: how often a message is tried in all.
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
    ) -> None:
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
        Bring every message of the batch to its end, or leave it unacknowledged when that has to wait.

        Where the broker refuses a message's way out, `batch.closed` says what it waits for, and the batch is
        to be run again after `batch.wait_until`; no thread is kept meanwhile.
        """
        rest = batch.rest
        if not isinstance(rest, _Rest):
            rest = _Rest([range(len(batch.deliveries))], [])
        batch.rest = batch.closed = None
        try:
            closed = self._carry_on(handle, batch, rest)
        except _GivenUp:
            log.info(
                "batch_handed_back",
                queue=batch.deliveries[0].queue_name,
                size=len(batch.deliveries),
                abandoned=batch.abandoned,
            )
            return
        if closed is not None:
            batch.rest, batch.closed = rest, closed
            batch.wait_until = time.monotonic() + _back_off_seconds(batch.rounds)
            batch.rounds += 1

    def _carry_on(self, handle: BatchHandler, batch: Batch, rest: _Rest) -> WayOutClosed | None:
        """Do all that can be done; return for what the rest has to wait, if there is one."""
        closed: WayOutClosed | None = None
        groups, rest.to_try = deque(rest.to_try), []
        postponed: list[_Failed] = []
        patient = True
        with ExitStack() as leaving:
            while groups:
                positions = groups.popleft()
                try:
                    failed = self._attempt(handle, batch, positions, patient=patient)
                except WayOutClosed as error:
                    closed = error
                    rest.to_try.append(positions)
                    continue
                if failed is None:
                    continue
                if len(positions) == 1:
                    postponed += [failed] if failed.failure is Failure.UNAVAILABLE else []
                    rest.to_send.append(
                        (failed.position, self._way_out(batch.deliveries[failed.position], failed))
                    )
                    continue
                self._tell_of_one_by_one(batch, positions, failed)
                if patient and failed.failure is Failure.UNAVAILABLE:
                    # What the database did not take from all, it is asked for once of each, others kept out.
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
        return self._send_away(batch, rest) or closed

    def _tell_of_one_by_one(self, batch: Batch, positions: Sequence[int], failed: _Failed) -> None:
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
            except Exception as error:
                if isinstance(error, WayOutClosed) and self._publisher.connected:
                    raise
                failure = self._judge(error)
                if failure not in _OUTAGES:
                    return _Failed(positions[0], failure, error)
                if failure is Failure.BROKEN and broken == RECOVERIES_BEFORE_BLAME:
                    return _Failed(positions[0], Failure.RETRY, error)
                was_away = self._recover(max(futile, broken) if patient else None, error)
                broken += failure is Failure.BROKEN
                futile = 0 if was_away else futile + 1
                if failure is Failure.UNAVAILABLE and futile >= (RECOVERIES_BEFORE_OTHERS if patient else 1):
                    return _Failed(positions[0], failure, error)
            else:
                failpoint("batch: before acknowledge")
                batch.settle(positions)
                failpoint("batch: acknowledged")
                MESSAGES.labels(batch.deliveries[0].queue_name, _DONE).inc(len(positions))
                return None
        raise _GivenUp

    def _judge(self, error: Exception) -> Failure:
        if isinstance(error, UnknownCommand):
            return Failure.POISON
        try:
            return self._classify(error)
        except Exception:
            log.exception("failure_not_classified", error=type(error).__name__)
            return Failure.RETRY

    def _recover(self, rounds: int | None, error: Exception) -> bool:
        """Wait, if `rounds` says how long, and until the database takes writes; tell whether it did not."""
        with self._availability.suspended(self._describe(error)):
            if rounds is not None:
                self._back_off(rounds)
            was_away = self._await_recovery(self._stopping)
        if self._stopping.is_set():
            raise _GivenUp
        return was_away

    def _back_off(self, rounds: int) -> None:
        if self._stopping.wait(_back_off_seconds(rounds)):
            raise _GivenUp

    def _send_away(self, batch: Batch, rest: _Rest) -> WayOutClosed | None:
        """
        To a retry lane or the dead-letter queue: confirmed first, acknowledged then.

        Where the broker does not take all of it, return for what the rest has to wait. Where the broker is
        away, no queue's messages have a way out, and this waits.
        """
        rounds = 0
        while rest.to_send:
            if batch.abandoned:
                raise _GivenUp
            failpoint("retry: before publish")
            outcomes = self._publish([message for _, message in rest.to_send])
            failpoint("retry: confirmed")
            answered = list(zip(rest.to_send, outcomes, strict=True))
            batch.settle(position for (position, _), out in answered if out is PublishOutcome.CONFIRMED)
            refused = [(entry, out) for entry, out in answered if out is not PublishOutcome.CONFIRMED]
            rest.to_send = [entry for entry, _ in refused]
            if refused and self._publisher.connected:
                (_, message), outcome = refused[0]
                return WayOutClosed(message, outcome)
            if refused:
                with self._availability.suspended("broker takes no retry or dead letter"):
                    self._back_off(rounds)
                rounds += 1
        return None

    def _way_out(self, delivery: Delivery, failed: _Failed) -> Outgoing:
        error, failure = failed.error, failed.failure
        if failure is Failure.UNAVAILABLE:
            MESSAGES.labels(delivery.queue_name, _RETRIED).inc()
            return retry_message(delivery, delay_ms=_spread_ms(POSTPONED_SECONDS * 1000), counted=False)
        again = delivery.queue_name in RECORDED_QUEUES or (
            failure is Failure.RETRY and delivery.attempt + 1 < self._max_attempts
        )
        becomes = _RETRIED if again else _DEAD_LETTER
        MESSAGES.labels(delivery.queue_name, becomes).inc()
        # A dead letter waits for a person.
        say = log.warning if again else log.error
        say(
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


def _back_off_seconds(rounds: int) -> float:
    ceiling = min(MAX_BACK_OFF_SECONDS, FIRST_BACK_OFF_SECONDS * 2 ** min(rounds, 10))
    return random.uniform(ceiling / 2, ceiling)  # noqa: S311 - spreads load, no secret


def _retry_delay_ms(attempt: int) -> int:
    """1-2 s, 2-4 s, ... up to 10-20 min, spread: what failed together should not return together."""
    return _spread_ms(min(2 ** min(attempt, 10), MAX_RETRY_SECONDS) * 1000)


def _spread_ms(base_ms: int) -> int:
    return random.randint(base_ms, 2 * base_ms)  # noqa: S311 - spreads load, no secret


def _reason(failed: _Failed, delivery: Delivery) -> str:
    # Never the error's own text: a database error quotes the values that it stumbled on.
    what = f"{type(failed.error).__name__} at {_where(failed.error)}"
    if failed.failure is Failure.POISON:
        return f"poison: {what}"
    return f"gave up after {delivery.attempt + 1} attempts: {what}"


def _where(error: BaseException) -> str:
    """File and line where it was raised; says enough to find it, and nothing of what it was about."""
    frames = traceback.extract_tb(error.__traceback__)
    return f"{Path(frames[-1].filename).name}:{frames[-1].lineno}" if frames else "unknown"
