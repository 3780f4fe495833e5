"""
Queue watermarks: the time before which every message that reached a queue has been processed.

Consumers store their probe reports here, and the relay derives the watermarks; see `infra.rabbitmq.probes`.
A message that moved to a retry lane or a dead-letter queue counts as processed: `workers.ordering` tracks it.
"""

import os
import socket
import time
from collections.abc import Callable, Collection
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime
from functools import partial
from typing import Final
from uuid import UUID

import structlog
from sqlalchemy import Connection, Engine, text
from sqlalchemy.exc import SQLAlchemyError

from infra.rabbitmq.leases import DEFAULT_REQUEUE_SECONDS, RETURN_SECONDS, ConsumerLease, lease_seconds
from infra.rabbitmq.probes import ProbeReport

log = structlog.get_logger(__name__)

NEVER: Final = datetime.min.replace(tzinfo=UTC)


def find_watermarks(connection: Connection) -> dict[str, datetime]:
    """Return, per queue, the time before which all its messages are processed; future times are ignored."""
    rows = connection.execute(
        text("SELECT queue, processed_until FROM queue_progress WHERE processed_until <= clock_timestamp()")
    )
    return {row.queue: row.processed_until for row in rows}


def find_processed_until(connection: Connection, queues: Collection[str]) -> datetime:
    """Return the time before which all messages of these queues are processed (their lowest watermark).

    Read it before the rows that those messages change.
    """
    watermarks = find_watermarks(connection)
    return min(watermarks.get(queue, NEVER) for queue in queues)


def _leases_count(queue: str, since: str, until: str) -> str:
    """Return the SQL condition that the leases named every consumer of a queue between two times."""
    # A failover or a clock step loses all leases. They count again once those would have ended.
    return f"""EXISTS (
        SELECT FROM consumer_leases AS oldest
        WHERE oldest.queue = {queue} AND oldest.expires_at >= {until}
          AND oldest.acquired_at < {since} - make_interval(secs => :lease_seconds))"""


def advance_watermarks(connection: Connection, requeue_seconds: int = DEFAULT_REQUEUE_SECONDS) -> None:
    """
    Advance each queue's watermark to the newest probe that all its consumers have processed.

    That is known if as many have reported as the broker counted, or if every holder of a lease has.
    """
    connection.execute(
        text(f"""
            INSERT INTO queue_progress AS old (queue, processed_until)
            SELECT queue, max(observed_from) FROM probe_reports AS seen
            CROSS JOIN LATERAL (
                -- A consumer that subscribed later was not counted, and cannot stand in for one that was.
                SELECT count(*) FILTER (WHERE report.subscribed_at < seen.observed_from) AS counted,
                       array_agg(consumer_id) AS ids
                FROM probe_reports AS report
                WHERE report.queue = seen.queue
                  AND report.observed_until BETWEEN seen.observed_until AND clock_timestamp()
            ) AS reported
            WHERE observed_until <= clock_timestamp() AND (consumers <= reported.counted OR (
                {_leases_count("seen.queue", "seen.observed_from", "seen.observed_until")}
                AND reported.ids @> ARRAY(
                    SELECT consumer_id FROM consumer_leases AS lease
                    WHERE lease.queue = seen.queue AND lease.expires_at >= seen.observed_from)))
            GROUP BY queue ORDER BY queue
            ON CONFLICT (queue) DO UPDATE SET processed_until = excluded.processed_until
            WHERE old.processed_until NOT BETWEEN excluded.processed_until AND clock_timestamp()
        """),
        {"lease_seconds": lease_seconds(requeue_seconds)},
    )


def count_lease_holders(connection: Connection, requeue_seconds: int) -> dict[str, int]:
    """Return the number of leases of each queue whose leases name all its consumers."""
    rows = connection.execute(
        text(f"""
            SELECT queue, count(*) AS holders FROM consumer_leases AS lease
            WHERE expires_at >= now() AND {_leases_count("lease.queue", "now()", "now()")} GROUP BY queue
        """),
        {"lease_seconds": lease_seconds(requeue_seconds)},
    )
    return {row.queue: row.holders for row in rows}


def find_silent_consumers(connection: Connection, queue: str, *, for_seconds: float) -> list[str]:
    """Describe the holders of a queue's leases that have reported no probe of the last `for_seconds`."""
    rows = connection.execute(
        text("""
            SELECT coalesce(holder, CAST(consumer_id AS text)) AS holder,
                   extract(epoch FROM expires_at - now()) AS seconds_left
            FROM consumer_leases LEFT JOIN probe_reports USING (queue, consumer_id)
            WHERE queue = :queue AND expires_at >= now()
              AND coalesce(observed_until < now() - make_interval(secs => :seconds), true)
            ORDER BY 1, 2
        """),
        {"queue": queue, "seconds": for_seconds},
    )
    return [f"{row.holder} (its lease ends in {row.seconds_left:.0f} s unless renewed)" for row in rows]


def delete_old_reports(connection: Connection) -> None:
    """Delete the probe reports and leases that are no longer needed, mostly of consumers that have ended."""
    # An expired lease still rules out the observations from before its expiry, so those go with it.
    connection.execute(
        text("""
            WITH expired AS (
                DELETE FROM consumer_leases WHERE expires_at < clock_timestamp() - interval '1 hour'
                RETURNING queue, expires_at
            )
            DELETE FROM probe_reports AS report USING expired
            WHERE expired.queue = report.queue AND report.observed_from <= expired.expires_at
        """)
    )
    connection.execute(
        text("""
            DELETE FROM probe_reports AS report USING queue_progress AS progress
            WHERE progress.queue = report.queue AND report.observed_from < progress.processed_until
        """)
    )


class ProbeReporter:
    """Stores a process's probe reports in a thread of its own, so that no consumer waits for the database."""

    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        self._thread = ThreadPoolExecutor(1, "probe-reports")
        self._newest: dict[str, ProbeReport] = {}

    def __call__(self, report: ProbeReport) -> None:
        self._newest[report.queue] = report
        self._thread.submit(self._store_newest, report.queue)

    def _store_newest(self, queue: str) -> None:
        report = self._newest.pop(queue, None)
        if report is None:
            return
        try:
            with self._engine.begin() as connection:
                store_report(connection, report)
        except SQLAlchemyError as error:
            # The relay sends another probe.
            log.warning("probe_report_failed", queue=queue, error=type(error).__name__)


def store_report(connection: Connection, report: ProbeReport) -> None:
    connection.execute(
        text("""
            INSERT INTO probe_reports
                (queue, consumer_id, subscribed_at, observed_from, observed_until, consumers)
            VALUES (:queue, :consumer, clock_timestamp() - make_interval(secs => :age), :from, :until, :count)
            ON CONFLICT (queue, consumer_id) DO UPDATE
            SET (subscribed_at, observed_from, observed_until, consumers) = (
                excluded.subscribed_at, excluded.observed_from, excluded.observed_until, excluded.consumers)
        """),
        {
            "queue": report.queue,
            "consumer": report.consumer_id,
            "age": time.monotonic() - report.subscribed_at,
            "from": report.probe.observed_from,
            "until": report.probe.observed_until,
            "count": report.probe.consumers,
        },
    )


def new_lease(engine: Engine, queue: str, requeue_seconds: int) -> ConsumerLease:
    """Return a lease for a new consumer of a queue."""

    def write(change: Callable[[Connection, str, UUID], None], consumer_id: UUID) -> bool:
        try:
            with engine.begin() as connection:
                change(connection, queue, consumer_id)
        except SQLAlchemyError as error:
            log.warning("consumer_lease_not_stored", queue=queue, error=type(error).__name__)
            return False
        return True

    store = partial(store_lease, requeue_seconds=requeue_seconds)
    return ConsumerLease(partial(write, store), requeue_seconds, partial(write, _shorten_lease))


def _shorten_lease(connection: Connection, queue: str, consumer_id: UUID) -> None:
    # The row stays: it rules out earlier probes, which may have overtaken the requeued messages.
    connection.execute(
        text("""
            UPDATE consumer_leases
            SET expires_at = least(expires_at, clock_timestamp() + make_interval(secs => :seconds))
            WHERE queue = :queue AND consumer_id = :consumer
        """),
        {"queue": queue, "consumer": consumer_id, "seconds": RETURN_SECONDS},
    )


def store_lease(
    connection: Connection, queue: str, consumer_id: UUID, requeue_seconds: int = DEFAULT_REQUEUE_SECONDS
) -> None:
    """
    Acquire or renew a lease.

    A new one inherits `acquired_at` from the queue's unexpired leases, which show that none has been lost
    since. Otherwise replacing every consumer would look like a failover to `_leases_count`.
    """
    connection.execute(
        text("""
            INSERT INTO consumer_leases AS old (queue, consumer_id, holder, acquired_at, expires_at)
            VALUES (:queue, :consumer, :holder,
                    (SELECT least(min(acquired_at), clock_timestamp()) FROM consumer_leases
                     WHERE queue = :queue AND expires_at >= clock_timestamp()),
                    clock_timestamp() + make_interval(secs => :seconds))
            ON CONFLICT (queue, consumer_id) DO UPDATE SET
                expires_at = greatest(old.expires_at, excluded.expires_at),
                acquired_at = CASE WHEN old.expires_at < clock_timestamp() THEN excluded.acquired_at
                                   ELSE old.acquired_at END
        """),
        {
            "queue": queue,
            "consumer": consumer_id,
            "holder": f"process {os.getpid()} on {socket.gethostname()}",
            "seconds": lease_seconds(requeue_seconds),
        },
    )
