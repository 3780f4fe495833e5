"""Probe the queues that deferred work waits for, and send deferred commands once their wait is over."""

import math
import time
from collections.abc import Callable
from datetime import datetime, timedelta

from accounting.journal.unit_of_work import Transactions
from infra.messaging.queue_progress import NEVER, advance_watermarks, find_watermarks
from infra.postgres.polling import poll
from infra.rabbitmq.kept_inbound import kept_inbound
from infra.rabbitmq.leases import DEFAULT_REQUEUE_SECONDS
from infra.rabbitmq.topology import RETAINED_QUEUES
from workers.messages import COMMANDS
from workers.ordering import store
from workers.ordering.message_store import delete_finished_messages
from workers.ordering.replay_store import is_replay_open
from workers.recovery.outage_detection import may_hide_outage
from workers.recovery.replay.coverage import may_need_replay
from workers.recovery.stream_gaps import Gap
from workers.relay.probing import Prober
from workers.runtime.process import WorkerProcess

IDLE_SECONDS = 0.5
# How soon reports are looked for after probes were sent.
_REPORT_SECONDS = 0.1
_PROBE_SECONDS = 0.5
# A replay waits for one round of probes for each withdrawal, so its rounds follow each other closely.
_REPLAY_ROUND_SECONDS = 0.05
_REPLAY_HURRY_SECONDS = 5.0
_DISCARDED_SECONDS = 5.0
_REFRESH_SECONDS = 300.0
_COMMANDS_AT_ONCE = 500


def resume_commands(
    transactions: Transactions,
    *,
    replays_automatically: bool = False,
    requeue_seconds: int = DEFAULT_REQUEUE_SECONDS,
    mark_interval: timedelta | None = None,
) -> tuple[int, dict[str, datetime]]:
    """
    Update how far each queue is processed, and send the deferred commands that are now ready.

    Return how many were sent, and that position (watermark) for each queue. With `mark_interval`, the time
    between checkpoints, no watermark passes an outage before it is recorded.
    """
    with transactions.begin("resume_deferred") as work:
        # An empty queue says nothing about events lost in a failover. Once requested, the replay holds back
        # releases and withdrawals itself.
        is_in_doubt = (replays_automatically and may_need_replay(work.connection)) or (
            mark_interval is not None and may_hide_outage(work.connection, interval=mark_interval)
        )
        if not is_in_doubt:
            advance_watermarks(work.connection, requeue_seconds)
        store.block_referenced_orders(work.connection)
        watermarks = find_watermarks(work.connection)
        ready = store.take_ready_commands(work.connection, watermarks, limit=_COMMANDS_AT_ONCE)
        for deferred in ready:
            kind = COMMANDS[deferred.command]
            (ids_field,) = kind.model_fields
            work.command(deferred.queue, kind.model_validate({ids_field: deferred.ids}))
    return len(ready), watermarks


class DeferredWork:
    """One relay's loop over deferred work. Several relays may run it at once."""

    def __init__(self, process: WorkerProcess, find_gap: Callable[[], Gap | None] = lambda: None) -> None:
        self._process = process
        self._prober = Prober(process)
        self._find_gap = find_gap
        self._processed_until = NEVER
        self._keeps_inbound = kept_inbound(process.settings) is not None
        self._replays = process.settings.replay_by_itself and self._keeps_inbound
        self._refreshed_at = time.monotonic()
        self._refresh_until = NEVER
        self._probed_at = self._tidied_at = self._hurry_until = -math.inf

    def run_once(self) -> bool:
        """Do what is possible now; return whether to run again without a pause."""
        in_hurry = time.monotonic() < self._hurry_until
        has_more = self._resume_and_probe(probe_every_seconds=_REPORT_SECONDS if in_hurry else _PROBE_SECONDS)
        if in_hurry and not has_more:
            self._process.broker.stopping.wait(_REPLAY_ROUND_SECONDS)
        return has_more or in_hurry

    def _find_wanted_watermark(self) -> datetime:
        """Return the time up to which every queue should be known as processed, even if no work waits."""
        # A replay searches the stream for lost messages from the lowest watermark on.
        if self._keeps_inbound and time.monotonic() - self._refreshed_at >= _REFRESH_SECONDS:
            refreshed_at = time.monotonic()
            # This may query the database; if it fails, the next round tries again.
            self._refresh_until = self._process.clock.now()
            self._refreshed_at = refreshed_at
        # A gap in the stream stops counting once the database is known to have its events.
        gap = self._find_gap()
        if gap and self._processed_until < gap.until <= self._process.clock.now():
            return max(gap.until, self._refresh_until)
        return self._refresh_until

    def _resume_and_probe(self, *, probe_every_seconds: float) -> bool:
        process = self._process
        awaited = poll(process.engine, store.find_awaited_queues)
        if self._processed_until < (wanted := self._find_wanted_watermark()):
            awaited |= {queue: max(wanted, awaited.get(queue, NEVER)) for queue in RETAINED_QUEUES}
        if not awaited:
            self._prober.note_idle()
            return False
        with process.engine.connect().execution_options(isolation_level="AUTOCOMMIT") as connection:
            if is_replay_open(connection):
                self._hurry_until = time.monotonic() + _REPLAY_HURRY_SECONDS
            store.delete_processed_events(connection)
            if time.monotonic() - self._tidied_at >= _DISCARDED_SECONDS:
                self._tidied_at = time.monotonic()
                store.delete_discarded_events(connection)
            delete_finished_messages(connection)
        resumed, watermarks = resume_commands(
            process.transactions,
            replays_automatically=self._replays,
            requeue_seconds=process.settings.broker_requeue_seconds,
            mark_interval=timedelta(seconds=process.settings.mark_seconds),
        )
        self._processed_until = min(watermarks.get(queue, NEVER) for queue in RETAINED_QUEUES)
        behind = {
            queue: watermarks.get(queue, NEVER)
            for queue, since in awaited.items()
            if queue is not None and watermarks.get(queue, NEVER) < since
        }
        if not behind:
            self._prober.note_idle()
        elif time.monotonic() - self._probed_at >= probe_every_seconds:
            self._probed_at = time.monotonic()
            if self._prober.probe(behind):
                process.broker.stopping.wait(_REPORT_SECONDS)
                return True
        return resumed == _COMMANDS_AT_ONCE
