"""
Detect data lost in a restore by checking high-water marks against the database once a second.

Each round reads the marks that relays published to the broker and looks them up in the database. It then
writes the next mark to the database and, after the commit, to the broker. After a failover or restart, all
known marks are checked before the first new mark is written. The payout worker waits for that mark before it
submits anything to a bank (the view `stopped_payouts`). The same transaction records any outage since the
last mark (`outage_detection`).
"""

from collections import deque
from datetime import datetime, timedelta

import structlog
from sqlalchemy import Connection, Engine
from sqlalchemy.exc import SQLAlchemyError

from infra.messaging.queue_progress import find_processed_until
from infra.observability.metrics import DATA_LOSSES
from infra.postgres.engine import read_now
from infra.postgres.polling import begin_with, poll
from infra.rabbitmq.mark_stream import MarkLog, MarksUnavailable
from infra.rabbitmq.topology import RETAINED_QUEUES
from workers.escrow.interruptions.store import restore_lost
from workers.recovery.data_loss_store import Loss, record_loss
from workers.recovery.high_water_store import (
    BadMark,
    HighWaterMark,
    Identity,
    Server,
    decode_mark,
    encode_mark,
    find_identity,
    find_last_checkpoint,
    find_newest,
    find_server,
    find_unknown,
    try_mark_lock,
    write_mark,
)
from workers.recovery.outage_detection import Outage, notice_lasting_outage, notice_outage
from workers.recovery.release_pauses import pause_for_lost_broker
from workers.recovery.stream_gaps import NO_GAP, RECOVERY, Gap, span_unprocessed

log = structlog.get_logger(__name__)

# Roughly as many marks as the broker retains; each is a few hundred bytes.
_MARKS_AT_MOST = 5_000


class HighWater:
    """Detects data loss by checking that the database has every high-water mark stored at the broker."""

    def __init__(
        self, engine: Engine, stream: MarkLog, *, interval: timedelta = timedelta(seconds=1)
    ) -> None:
        """`interval` is the pause between two calls of `compare_and_mark`."""
        self._interval = interval
        self._has_failed = True
        self._engine = engine
        self._stream = stream
        self._received: deque[HighWaterMark] = deque(maxlen=_MARKS_AT_MOST)
        self._unchecked: deque[HighWaterMark] = deque(maxlen=_MARKS_AT_MOST)
        self._identity = Identity()
        self._checked_on: tuple[datetime, int] | None = None
        self._is_deaf = False
        self._was_stream_empty = False
        self._connections = 0
        self._connected_at = NO_GAP.until
        self.gap: Gap | None = None
        """The latest period in which no relay was connected to the broker."""

    def starting_problem(self) -> str | None:
        """Check readiness: before its first checkpoint, a relay cannot replace another without an outage."""
        return "the relay has not written its first checkpoint" if self._checked_on is None else None

    def compare_and_mark(self) -> bool:
        """
        Check known high-water marks against the database, then write a new one; always return False (idle).

        Raises:
            SQLAlchemyError: the database is unreachable or accepts no writes.
        """
        try:
            self._compare_and_mark()
        except SQLAlchemyError:
            self._has_failed = True
            raise
        return False

    def _compare_and_mark(self) -> None:
        try:
            server = poll(self._engine, find_server)
        except SQLAlchemyError:
            # Keep the broker connection alive: its loss would look like a restart of the broker.
            self._listen()
            raise
        if server.run != self._checked_on:
            with self._engine.connect() as connection:
                server = find_server(connection)
                self._identity = find_identity(connection)
        if not self._listen():
            with self._engine.begin() as connection:
                notice_lasting_outage(connection, interval=self._interval)
            return
        with begin_with(self._engine) as (connection, _):
            if not try_mark_lock(connection):
                # Another relay holds the lock and checks the same marks.
                return
            if find_server(connection).run != server.run:
                # Another server took over between the two reads, and the broker may have newer marks.
                return
            has_failed = self._has_failed or self._connections != self._stream.connections
            self._update_gap(connection)
            loss = self._check(connection, server)
            if self._was_stream_empty and loss is None:
                pause_for_lost_broker(connection)
            last = find_last_checkpoint(connection)
            mark = write_mark(connection, server, self._identity, self.gap)
            outage = notice_outage(
                connection, last, now=mark.at, interval=self._interval, has_failed=has_failed
            )
        self._unchecked.clear()
        self._has_failed = False
        self._was_stream_empty = False
        _log_outage(outage)
        if server.run != self._checked_on and mark.lsn is None:
            log.warning("wal_position_refused", effect="a data loss is still detected, but with less detail")
        self._checked_on = server.run
        if loss is not None:
            DATA_LOSSES.inc()
            log.critical(
                "database_forgot",
                since=loss.since and loss.since.isoformat(),
                until=loss.until.isoformat(),
                extent=loss.extent,
                remedy="payouts are stopped: run `holdfast recover replay`, see the runbook",
            )
        self._publish(mark)

    def _listen(self) -> bool:
        connections = self._stream.connections
        try:
            bodies = self._stream.read()
        except MarksUnavailable as error:
            self._log_once(error)
            return False
        if self._stream.connections != connections:
            # A new connection reads all that the stream has.
            self._was_stream_empty = not bodies
        for body in bodies:
            try:
                mark = decode_mark(body)
            except BadMark as error:
                log.warning("mark_unreadable", problem=str(error))
                continue
            self._received.append(mark)
            self._unchecked.append(mark)
        return True

    def _update_gap(self, connection: Connection) -> None:
        if self._connections != self._stream.connections:
            now = read_now(connection)
            last = self._received[-1] if self._received else find_newest(connection)
            gaps = [self.gap, last.gap, Gap(last.at, now + RECOVERY)] if last else []
            self.gap = _span_unprocessed(connection, gaps) or NO_GAP
            self._connections = self._stream.connections
            self._connected_at = now
        for mark in self._unchecked:
            # Another relay was connected already, so the broker has not restarted since its gap.
            if self.gap and mark.gap and mark.at >= self._connected_at and mark.gap.until < self.gap.until:
                self.gap = mark.gap

    def _find_gap(self, connection: Connection, lacking: list[HighWaterMark]) -> Gap | None:
        """Return the period whose lost events the stream may lack."""
        # A relay that has just started knows only that it was not running, as is usual during a restore.
        observed_gap = self.gap if self._checked_on is not None else None
        latest = _span_unprocessed(connection, [lacking[-1].gap, observed_gap])
        return latest and _span_unprocessed(connection, [latest, *(mark.gap for mark in lacking)])

    def _check(self, connection: Connection, server: Server) -> Loss | None:
        is_new_server = server.run != self._checked_on
        if is_new_server and not self._received:
            newest = find_newest(connection)
            if newest is None:
                return None
            log.warning("marks_lost", newest=newest.at.isoformat())
            # The database has not gone back in time if the running server wrote the newest mark.
            return None if newest.run == server.run else record_loss(connection, server, self._identity, [])
        # Recheck the newest mark in every round: a database can be restored without a server restart.
        latest = [*self._unchecked, *list(self._received)[-1:]]
        if not is_new_server and not find_unknown(connection, latest):
            return None
        unknown = find_unknown(connection, self._received)
        if not unknown:
            return None
        restore_lost(
            connection,
            [interruption for mark in unknown for interruption in mark.interruptions],
            now=server.now,
        )
        return record_loss(connection, server, self._identity, unknown, self._find_gap(connection, unknown))

    def _publish(self, mark: HighWaterMark) -> None:
        try:
            self._stream.write(encode_mark(mark))
        except MarksUnavailable as error:
            self._log_once(error)
        else:
            if self._is_deaf:
                log.info("marks_kept_again")
                self._is_deaf = False

    def _log_once(self, error: MarksUnavailable) -> None:
        """Log that the broker's high-water marks are unavailable, once per outage."""
        self._has_failed = True
        if not self._is_deaf:
            log.error("marks_unavailable", problem=str(error))
            self._is_deaf = True


def _log_outage(outage: Outage | None) -> None:
    if outage is not None:
        log.info(
            "outage_recorded",
            since=outage.started_at.isoformat(),
            until=outage.ended_at.isoformat(),
            releases_wait_until=outage.waits_until.isoformat(),
        )


def _span_unprocessed(connection: Connection, gaps: list[Gap | None]) -> Gap | None:
    return span_unprocessed(gaps, processed_until=find_processed_until(connection, RETAINED_QUEUES))
