"""
Send probes to the queues that work waits for, and log why a queue's watermark does not advance.

Probes are sent only while work waits, when a deadline ends, and after a possible gap in the stream. Every
consumer must report, so that a hung worker's prefetched messages cannot be overtaken. A consumer whose lease
has ended is not awaited (`infra.rabbitmq.leases`). A consumer reconnects after 8 seconds without an answer
from the queue's leader, and a publisher after 12 seconds without a confirm.

Behind a backlog, work waits only for the messages that arrived before it, with two limits:

- Only the leases then show that every consumer has reported. They are unreliable for one lease period after a
  consumer is killed, the queue has had no consumer, or the database fails over. Work then waits until that
  period or the backlog ends.
- The probe has the lowest priority, so that it overtakes no message. RabbitMQ 4.3 lets later messages
  overtake it, and delivers it only once the backlog is gone.
"""

import math
import time
from collections import deque
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import datetime, timedelta

import structlog
from sqlalchemy import Connection

from infra.messaging.queue_progress import count_lease_holders, find_silent_consumers
from infra.postgres.engine import read_now
from infra.rabbitmq.messages import Outgoing, dead_letter_queue
from infra.rabbitmq.probes import UNCOUNTED, Probe, probe_message
from infra.rabbitmq.queue_depth import QueueDepth, Seen
from infra.rabbitmq.topology import QUARANTINE_QUEUE
from workers.runtime.process import WorkerProcess

log = structlog.get_logger(__name__)

# These probes queue up behind the backlog, so they are sent less often.
_BACKLOG_PROBE_SECONDS = 2.0
STALLED_SECONDS = 30.0
# How long probes wait for the quarantine to be recorded. Bounded, so that junk cannot stop all work.
_QUARANTINE_SECONDS = 10.0
# After a longer pause between two rounds, a quarantined message counts as a new one.
_PAUSE_SECONDS = 5.0
# A queue is left to the relay whose probe set its watermark, until that watermark is this old. Otherwise
# probes and reports would grow with the number of relays times the number of consumers.
_TAKE_OVER_AFTER = timedelta(seconds=2)
# More than a relay can make in that time.
_ROUNDS_REMEMBERED = 100


@dataclass(slots=True)
class _Wait:
    """A watermark, and the monotonic times at which a stall is logged and a backlog is probed next."""

    watermark: datetime
    log_at: float
    probe_backlog_at: float = -math.inf


class _QuarantineWait:
    """
    Holds probes back while the quarantine has unrecorded messages: one may be an unrouted event.

    The quarantine can empty while nobody looks, so a pause between two looks restarts the wait. But slow
    rounds and failed looks are pauses too, so the same waiting work allows only one restart.
    """

    def __init__(self) -> None:
        self._began_at: float | None = None
        self._seen_at = -math.inf
        self._is_over = False
        self.may_restart = True

    def reset(self) -> None:
        self._began_at = None
        self.may_restart = True

    def holds_back(self, quarantine: Seen | None) -> bool:
        """Take one look's result, None for a failed look; return whether probes must wait."""
        if quarantine is None:
            return False
        if not quarantine.messages:
            self.reset()
            return False
        now = time.monotonic()
        if self._began_at is None:
            self._began_at = now
            self._is_over = False
        elif self.may_restart and now - self._seen_at > _PAUSE_SECONDS:
            self._began_at = now
            self._is_over = False
            self.may_restart = False
        self._seen_at = now
        if now - self._began_at < _QUARANTINE_SECONDS:
            return True
        if not self._is_over:
            log.warning("quarantine_wait_expired", depth=quarantine.messages, do="run `holdfast doctor`")
        self._is_over = self.may_restart = True
        return False


class Prober:
    def __init__(self, process: WorkerProcess) -> None:
        self._process = process
        self._queues = QueueDepth(str(process.settings.broker_url))
        self._waits: dict[str, _Wait] = {}
        self._own_rounds: deque[datetime] = deque(maxlen=_ROUNDS_REMEMBERED)
        self._quarantine = _QuarantineWait()

    def note_idle(self) -> None:
        """Note that no work waits for a probe, so that later work gets the whole wait for the quarantine."""
        self._quarantine.may_restart = True

    def probe(self, watermarks: Mapping[str, datetime]) -> bool:
        """Probe these queues, given with their watermarks; return whether any probe was sent."""
        settings = self._process.settings
        with self._connect() as connection:
            observed_from = read_now(connection)
        watermarks = {
            queue: watermark
            for queue, watermark in watermarks.items()
            if watermark in self._own_rounds or observed_from - watermark >= _TAKE_OVER_AFTER
        }
        if not watermarks:
            self._quarantine.reset()
            return False
        self._own_rounds.append(observed_from)
        dead_letters = [dead_letter_queue(queue) for queue in watermarks]
        looks = self._queues.look([*watermarks, *dead_letters, QUARANTINE_QUEUE], poll=dead_letters)
        seen = {look.queue: look for look in looks}
        is_held_back = self._quarantine.holds_back(seen.get(QUARANTINE_QUEUE))
        messages: list[Outgoing] = []
        with self._connect() as connection:
            observed_until = read_now(connection)
            for queue, watermark in watermarks.items():
                wait = self._track(queue, watermark)
                look = seen.get(queue)
                dead = seen.get(dead_letter_queue(queue))
                _log_stall(connection, queue, wait, seen)
                if is_held_back or look is None or (dead is not None and dead.messages):
                    continue
                counted = 0 if look.messages else look.consumers
                consumers = counted or self._count_by_leases(connection, look, wait)
                probe = Probe(observed_from, observed_until, counted or UNCOUNTED)
                # The broker distributes them round-robin. Spare probes make up for interleaved messages.
                messages += [probe_message(queue, probe)] * (2 * consumers - 1)
        # Probes that are lost or refused are sent again in the next round.
        self._process.publisher.publish(messages, timeout_s=settings.publish_timeout_seconds, counted=False)
        return bool(messages)

    def _count_by_leases(self, connection: Connection, look: Seen, wait: _Wait) -> int:
        """
        Return how many consumers to probe where the broker's count is of no use; 0 for no probe now.

        That is so behind a backlog, and if the broker reports neither messages nor consumers: it also does
        that when it cannot find the queue's leader.
        """
        if (look.messages and not look.consumers) or time.monotonic() < wait.probe_backlog_at:
            return 0
        wait.probe_backlog_at = time.monotonic() + _BACKLOG_PROBE_SECONDS
        holders = count_lease_holders(connection, self._process.settings.broker_requeue_seconds)
        return holders.get(look.queue, 0)

    def _track(self, queue: str, watermark: datetime) -> _Wait:
        log_at = time.monotonic() + STALLED_SECONDS
        wait = self._waits.setdefault(queue, _Wait(watermark, log_at))
        if wait.watermark != watermark:
            wait.watermark = watermark
            wait.log_at = log_at
        return wait

    def _connect(self) -> Connection:
        return self._process.engine.connect().execution_options(isolation_level="AUTOCOMMIT")


def _log_stall(connection: Connection, queue: str, wait: _Wait, seen: Mapping[str, Seen]) -> None:
    if time.monotonic() >= wait.log_at:
        look, dead, quarantine = map(seen.get, (queue, dead_letter_queue(queue), QUARANTINE_QUEUE))
        wait.log_at = time.monotonic() + STALLED_SECONDS
        log.warning(
            "work_waits_for_queue",
            queue=queue,
            depth=look and look.messages,
            consumers=look and look.consumers,
            dead_letters=dead and dead.messages,
            quarantined=quarantine and quarantine.messages,
            silent=find_silent_consumers(connection, queue, for_seconds=STALLED_SECONDS),
            do="run `holdfast doctor`",
        )
