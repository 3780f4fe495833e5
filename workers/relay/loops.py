"""The relay's periodic jobs: outbox publishing, rollup, hash chain, overdue scan and cleanup."""

import math
import threading
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from datetime import timedelta
from functools import partial
from typing import NamedTuple

import structlog
from sqlalchemy.exc import SQLAlchemyError

from accounting.journal.postings import roll_up_postings
from infra.failpoints import failpoint
from infra.messaging.full_queues import bring_back, find_full, note_refused, note_taken, set_aside
from infra.messaging.outbox import (
    MAX_BACK_OFF_SECONDS,
    OutboxRow,
    bring_near,
    delete_old_answers,
    delete_published,
    lease_commands,
    lease_events,
)
from infra.messaging.outbox_publisher import Published
from infra.messaging.queue_progress import delete_old_reports, find_processed_until
from infra.messaging.recorded_messages import delete_discarded
from infra.observability.metrics import RELAY_LOOP_STALLED
from infra.outages import Outage, cause_of
from infra.postgres.polling import poll
from infra.rabbitmq.availability import Availability
from infra.rabbitmq.kept_inbound import kept_inbound
from infra.rabbitmq.mark_stream import MarksInMemory, MarkStream
from infra.rabbitmq.queue_depth import QueueDepth
from infra.rabbitmq.topology import RETAINED_QUEUES
from ledger.ids import ShopId
from schemas.answers import KEPT_DAYS
from workers.ordering.decisions import AGENT_QUEUES
from workers.payout.identity.links.store import delete_old_links, mark_drained
from workers.recovery.data_loss_detection import HighWater
from workers.recovery.replay.runner import replay_next
from workers.relay import api_check, backlog_meter, deferred_work, stream_coverage, unrouted
from workers.relay.anchor import extend_chain, sign_and_export_head
from workers.relay.days import Days
from workers.relay.lost_events import resend_lost_events
from workers.relay.reconciler import RECONCILED_QUEUES, ask_for_returns, report_manual_reviews, sweep
from workers.relay.sealed_messages import SealedBodies
from workers.relay.store import has_leftovers
from workers.runtime.errors import RoundFailed
from workers.runtime.failures import describe_failure, is_unavailable
from workers.runtime.process import WorkerProcess
from workers.runtime.trace_store import delete_old_traces

log = structlog.get_logger(__name__)

_LEASE_SECONDS = 30.0
_ROWS_AT_ONCE = 1_000
_ROWS_OF_A_SHOP_AT_ONCE = 100
_BYTES_AT_ONCE = 1024 * 1024
_LONGEST_OUTBOX_PAUSE_SECONDS = 2.0
_AFTER_ERROR_SECONDS = 1.0
_STALLED_SECONDS = 300.0
# Rollup interval. A longer one writes busy subtotals less often; newer postings are read directly.
_SEAL_SECONDS = 10.0
_CHAIN_SECONDS = 10.0
_TIDY_SECONDS = 60.0
_TIDY_ROWS = 10_000
# Long enough to find out that something was discarded by mistake.
_DISCARDED_DAYS = 30
_REPORT_SECONDS = 60.0
# How often the overdue scan also runs its parts without open rows. That shows a missing privilege before it
# is needed, and limits the delay if a part's condition overlooks a row.
_FULL_SCAN_SECONDS = 300.0
_REPLAY_SECONDS = 2.0
_DAYS_SECONDS = 30.0
# A poll may wait for a thread, query the bank, and submit again.
_BANK_CALLS_A_POLL = 3


class Loop(NamedTuple):
    """A periodic job. `act` runs one round, and returns whether to run the next without the pause."""

    name: str
    act: Callable[[], bool]
    pause_seconds: float


def create_high_water(process: WorkerProcess) -> HighWater:
    settings = process.settings
    marks = (
        MarkStream(str(settings.broker_url)) if settings.broker_streams else MarksInMemory(process.publisher)
    )
    return HighWater(process.engine, marks, interval=timedelta(seconds=settings.mark_seconds))


def plan_loops(process: WorkerProcess, high_water: HighWater, stopping: threading.Event) -> Sequence[Loop]:
    """Return every loop of a relay."""
    settings = process.settings
    depth = QueueDepth(str(settings.broker_url))
    deferred = deferred_work.DeferredWork(process, lambda: high_water.gap)
    meter = backlog_meter.BacklogMeter(settings, process.engine, process.clock.now)

    def seal() -> bool:
        with process.engine.begin() as connection:
            roll_up_postings(connection)
        return False

    def returns() -> bool:
        ask_for_returns(process.transactions)
        return False

    def report() -> bool:
        report_manual_reviews(process.transactions, dispute_alarm_seconds=settings.dispute_alarm_seconds)
        return False

    def replay() -> bool:
        return replay_next(process, stopping)

    # The relay leaves a row alone until its grace period ends, so a much shorter pause gains little.
    outbox_pause = min(settings.outbox_grace_seconds, _LONGEST_OUTBOX_PAUSE_SECONDS)
    plan = [
        # Separate loops, so that no shop's queue delays a command.
        Loop("commands", lambda: publish_commands(process) > 0, outbox_pause),
        Loop("events", lambda: publish_events(process) > 0, outbox_pause),
        Loop("deferred", deferred.run_once, deferred_work.IDLE_SECONDS),
        Loop("high_water", high_water.compare_and_mark, settings.mark_seconds),
        _plan_api_check(process),
        Loop("seal", seal, _SEAL_SECONDS),
        Loop("chain", partial(chain, process), min(_CHAIN_SECONDS, settings.chain_head_seconds)),
        Loop("sweep", OverdueScan(process, depth, meter).run_once, settings.sweep_seconds),
        Loop("backlog", meter.run_once, backlog_meter.PAUSE_SECONDS),
        Loop("returns", returns, settings.bank_poll_seconds),
        Loop("report", report, _REPORT_SECONDS),
        Loop("tidy", partial(tidy, process), _TIDY_SECONDS),
        Loop("unrouted", partial(unrouted.publish_again, process), unrouted.INTERVAL_SECONDS),
        Loop("replay", replay, _REPLAY_SECONDS),
        Loop("days", Days(process.engine, settings.pause_payouts_on).record, _DAYS_SECONDS),
        Loop("sealed", SealedBodies(process.engine).drop_some, _TIDY_SECONDS),
    ]
    if kept := kept_inbound(settings):
        measure = partial(stream_coverage.export_coverage, str(settings.broker_url), kept)
        plan.append(Loop("stream_coverage", measure, stream_coverage.INTERVAL_SECONDS))
    return plan


def _plan_api_check(process: WorkerProcess) -> Loop:
    url = process.settings.api_check_url
    if url is None:
        is_empty = "api_check_url" in process.settings.model_fields_set
        end_check = partial(api_check.end_check_if_abandoned, process.engine, is_switched_off=is_empty)
        return Loop("api_check", end_check, api_check.ABANDONED_SECONDS)
    watch = api_check.ApiWatch(process.engine, api_check.ApiProbe(str(url)))
    return Loop("api_check", watch.check, api_check.CHECK_SECONDS)


def build_loops(process: WorkerProcess, stopping: threading.Event) -> Sequence[threading.Thread]:
    """Return the relay's threads; each runs until the process stops, through any outage."""
    high_water = create_high_water(process)
    process.needs.append(high_water.starting_problem)
    # A loop's suspension lasts until its next call returns. One call runs a whole replay, which waits for
    # this process's consumers to record refused messages, so that loop must never suspend them.
    return [
        threading.Thread(
            target=repeat,
            args=(name, act, pause, stopping, None if name == "replay" else process.broker.availability),
            name=name,
            daemon=True,
        )
        for name, act, pause in plan_loops(process, high_water, stopping)
    ]


class OverdueScan:
    """One relay's loop over the overdue scan."""

    def __init__(self, process: WorkerProcess, depth: QueueDepth, meter: backlog_meter.BacklogMeter) -> None:
        self._process = process
        self._depth = depth
        self._meter = meter
        self._full_scan_at = -math.inf

    def run_once(self) -> bool:
        """Run one round, and pass its look at the broker on to the meter."""
        process = self._process
        settings = process.settings
        # Before the transaction: a broker that hangs must not keep one open.
        depth_of = self._depth.of_all([*RECONCILED_QUEUES, *RETAINED_QUEUES])
        self._meter.note(depth_of)
        is_full = time.monotonic() >= self._full_scan_at
        try:
            sweep(
                process.transactions,
                grace_seconds=settings.sweep_grace_seconds,
                queue_depth=depth_of,
                bank_seconds=_BANK_CALLS_A_POLL * settings.bank_timeout_seconds,
                is_full=is_full,
            )
        except Exception as error:
            if not is_unavailable(error):
                _resend_lost_events(process, self._depth)
            raise
        if is_full:
            self._full_scan_at = time.monotonic() + _FULL_SCAN_SECONDS
        _resend_lost_events(process, self._depth)
        return False


def _resend_lost_events(process: WorkerProcess, depth: QueueDepth) -> None:
    settings = process.settings
    resend_lost_events(
        process.engine,
        grace_seconds=settings.sweep_grace_seconds,
        find_empty=lambda queues: [look.queue for look in depth.look(queues) if not look.messages],
        publish=partial(process.publisher.publish, timeout_s=settings.publish_timeout_seconds),
    )


def chain(process: WorkerProcess) -> bool:
    """Extend the chain and sign its head on time, even with a backlog; return whether work remains."""
    sign_at = time.monotonic() + process.settings.chain_head_seconds
    while has_more := extend_chain(process):
        if time.monotonic() >= sign_at or process.broker.stopping.is_set():
            break
    if not sign_and_export_head(process):
        raise RoundFailed
    return has_more


def publish_commands(process: WorkerProcess) -> int:
    """Publish the oldest commands that their worker left unpublished; return how many."""
    longest = max(MAX_BACK_OFF_SECONDS, _LEASE_SECONDS, process.settings.outbox_grace_seconds)
    if not _has_leftovers(process):
        return 0
    with process.engine.begin() as connection:
        brought = bring_near(connection, longest_seconds=longest, limit=_ROWS_AT_ONCE)
        rows = lease_commands(
            connection, limit=_ROWS_AT_ONCE, lease_seconds=_LEASE_SECONDS, max_bytes=_BYTES_AT_ONCE
        )
    if brought:
        log.warning("outbox_brought_near", rows=brought, longest_seconds=longest)
    return _publish(process, rows).confirmed


def publish_events(process: WorkerProcess) -> int:
    """
    Publish the outbox events that workers left unpublished, round-robin by shop; return the row count.

    Events set aside for a shop that stopped consuming return to the outbox when the shop resumes.
    """
    if not _has_leftovers(process):
        return 0
    with process.engine.begin() as connection:
        bring_back(connection, limit=process.settings.outbox_max_rows_per_shop)
        rows = lease_events(
            connection,
            limit=_ROWS_AT_ONCE,
            limit_per_shop=_ROWS_OF_A_SHOP_AT_ONCE,
            lease_seconds=_LEASE_SECONDS,
            max_bytes=_BYTES_AT_ONCE,
        )
    published = _publish(process, rows)
    if not rows:
        return 0
    with process.engine.begin() as connection:
        if published.refused_by:
            note_refused(connection, published.refused_by)
        open_again = note_taken(connection, published.taken_by - published.refused_by)
    for shop_id in open_again:
        log.info("shop_queue_takes_events_again", shop_id=shop_id)
    return published.confirmed


def _has_leftovers(process: WorkerProcess) -> bool:
    return poll(process.engine, partial(has_leftovers, grace_seconds=process.settings.outbox_grace_seconds))


def _publish(process: WorkerProcess, rows: Sequence[OutboxRow]) -> Published:
    failpoint("relay: leased")
    published = process.outbox.publish(rows)
    if rows:
        log.info("outbox_relayed", leased=len(rows), published=published.confirmed)
    return published


def tidy(process: WorkerProcess) -> bool:
    """
    Delete one batch of rows past their retention; return whether more remain.

    If a shop is not consuming, its outbox rows beyond the limit are set aside.
    """
    aside = 0
    for shop_id in _full_queues(process):
        with process.engine.begin() as connection:
            rows = set_aside(
                connection, shop_id, most=process.settings.outbox_max_rows_per_shop, limit=_TIDY_ROWS
            )
        if rows:
            log.warning("shop_events_set_aside", shop_id=shop_id, rows=rows)
        aside = max(aside, rows)
    with process.engine.begin() as connection:
        deleted = delete_published(
            connection, retention_seconds=process.settings.outbox_retention_seconds, limit=_TIDY_ROWS
        )
        forgotten = delete_old_traces(
            connection, older_than_days=process.settings.retain_traces_days, limit=_TIDY_ROWS
        )
        discarded = delete_discarded(connection, older_than_days=_DISCARDED_DAYS, limit=_TIDY_ROWS)
        delete_old_reports(connection)
        answers = delete_old_answers(connection, older_than_days=KEPT_DAYS, limit=_TIDY_ROWS)
    with process.engine.begin() as connection:
        until = find_processed_until(connection, AGENT_QUEUES)
        drained = mark_drained(connection, processed_until=until, limit=_TIDY_ROWS)
        links = delete_old_links(connection, limit=_TIDY_ROWS)
    return _TIDY_ROWS in {deleted, forgotten, discarded, answers, aside, drained, links}


def _full_queues(process: WorkerProcess) -> list[ShopId]:
    with process.engine.connect() as connection:
        return find_full(connection)


def repeat(
    name: str,
    act: Callable[[], bool],
    pause_seconds: float,
    stopping: threading.Event,
    availability: Availability | None,
) -> None:
    """
    Call `act` in a loop, pausing only when no work remains; log the start and end of an outage.

    `availability` is suspended while the database is unreachable. Relays query the database constantly, so
    they notice an outage even when no messages arrive; the metric and its alert rely on that.
    """
    outage = Outage(name)
    failing_since = 0.0
    # A round of `replay` lasts for the whole replay, whose progress has its own alert.
    patience_seconds = math.inf if name == "replay" else _STALLED_SECONDS
    stalled_from = time.monotonic() + patience_seconds
    RELAY_LOOP_STALLED.labels(name).set_function(lambda: time.monotonic() >= stalled_from)
    with ExitStack() as waiting:
        while not stopping.is_set():
            try:
                more = act()
                stalled_from = time.monotonic() + pause_seconds + patience_seconds
            except RoundFailed:
                more = False
                stalled_from = -math.inf
            except Exception as error:
                stalled_from = -math.inf
                if outage.record(cause_of(error)):
                    failing_since = time.monotonic()
                    unavailable = isinstance(error, SQLAlchemyError | OSError)
                    log.warning(
                        "loop_failing", loop=name, error=type(error).__name__, exc_info=not unavailable
                    )
                    # A privilege or table missing for one loop does not suspend the others.
                    if availability is not None and is_unavailable(error):
                        waiting.enter_context(availability.suspended(describe_failure(error)))
                stopping.wait(_AFTER_ERROR_SECONDS)
                continue
            if outage.end():
                log.info("loop_recovered", loop=name, seconds=round(time.monotonic() - failing_since, 1))
                waiting.close()
            if not more:
                stopping.wait(pause_seconds)
