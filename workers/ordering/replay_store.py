"""SQL for what an open replay holds back. `workers/recovery/replay/` runs the replay."""

from datetime import datetime
from typing import Final, NamedTuple

from sqlalchemy import Connection, text

from schemas.handling import Asset
from schemas.inbound import queues_that_reduce
from workers.ordering.decisions import AWAITED_QUEUES

# A replay begins at the watermarks of these queues, if they are before the restore point.
QUEUES_BEFORE_RELEASES: Final = queues_that_reduce(Asset.HOLD)


class ReplayPosition(NamedTuple):
    """The restore point of a replay in its first pass, and the arrival time that it has reached."""

    since: datetime
    reached_at: datetime

    @property
    def processing_time(self) -> datetime:
        """The earliest time at which the lost database can have processed the current message."""
        return max(self.since, self.reached_at)

    def earliest_arrival(self, queue: str) -> datetime:
        """Return the time after which a message that is now replayed to this queue first arrived."""
        return self.reached_at if queue in QUEUES_BEFORE_RELEASES else self.processing_time


def find_replay_position(connection: Connection) -> ReplayPosition | None:
    row = connection.execute(
        text("SELECT since, reached_at FROM replays WHERE state IN ('asked', 'in_order')")
    ).one_or_none()
    return None if row is None else ReplayPosition(**row._asdict())


def find_all_processed_until(connection: Connection) -> datetime | None:
    """Return a time before which every event that a replay could repeat has arrived and is processed."""
    # One statement: an event becomes pending before its queue's watermark passes it.
    query = text("""
        SELECT nullif(min(coalesce(at, '-infinity')), '-infinity') FROM (
            SELECT CASE WHEN processed_until <= clock_timestamp() THEN processed_until END
            FROM unnest(CAST(:queues AS text[])) AS awaited(queue) LEFT JOIN queue_progress USING (queue)
            UNION ALL SELECT arrived_after FROM pending_events
            -- A replay holds these until it has republished their messages.
            UNION ALL SELECT arrived_after FROM password_attempts
            WHERE state IN ('waiting', 'counted') AND purpose NOT IN ('withdrawal', 'repeat')
        ) AS bounds (at)
    """)
    processed_until: datetime | None = connection.scalar(query, {"queues": list(AWAITED_QUEUES)})
    return processed_until


def is_replay_open(connection: Connection) -> bool:
    return bool(
        connection.execute(text("SELECT EXISTS (SELECT FROM replays WHERE state <> 'finished')")).scalar_one()
    )


def find_release_limit(connection: Connection) -> datetime | None:
    """
    Return the latest due time of holds that may be released now; None if there is no limit.

    A dispute or refund lost in a restore must find the same hold as it did the first time. So during the
    in-order pass, releases advance only as far as the replay has.
    """
    position = find_replay_position(connection)
    return None if position is None else position.reached_at


def precedes_replayed(request: str) -> str:
    """Return the SQL condition that an open replay awaits a later withdrawal of this request's seller."""
    is_later = f"""(r.shop_id, r.seller_id) = ({request}.shop_id, {request}.seller_id)
        AND r.is_replayed AND r.requested_at >= {request}.requested_at"""
    return f"""(EXISTS (SELECT FROM replays WHERE state <> 'finished') AND (
        EXISTS (SELECT FROM withdrawals AS r
                WHERE {is_later} AND r.state = 'checking' AND r.schedule_id IS NOT NULL)
        OR EXISTS (SELECT FROM password_attempts AS r
                   WHERE {is_later} AND r.state IN ('waiting', 'counted') AND r.purpose = 'withdrawal')))"""


def follows_lost_backlog(request: str) -> str:
    """
    Return the SQL condition that the replay may yet repeat an event that arrived before this request.

    A refund that was still queued at the restore point comes before a withdrawal that was undecided then. So
    does a password change that was undecided too, and that the replay holds until it reaches its message. A
    later withdrawal of the seller that is being replayed shows that all such events have been repeated.
    """
    has_held_change = f"""EXISTS (
        SELECT FROM password_attempts AS c
        WHERE (c.shop_id, c.seller_id) = ({request}.shop_id, {request}.seller_id) AND c.state = 'waiting'
          AND c.requested_at <= since AND c.purpose NOT IN ('withdrawal', 'repeat') AND NOT c.is_replayed)"""
    return f"""(NOT {request}.is_replayed
        AND EXISTS (SELECT FROM replays WHERE state IN ('asked', 'in_order')
                    AND {request}.requested_at <= since
                    AND (reached_at < {request}.requested_at OR {has_held_change}))
        AND NOT {precedes_replayed(request)})"""


def is_held_sql(attempt: str) -> str:
    """
    Return the SQL condition that an open replay holds back the password attempt with this alias.

    It could overtake a lost request: use a password that was since changed, or take the money of a withdrawal
    that the bank has paid. It waits until the replay reaches its message, or else ends. A withdrawal from
    before the restore point is not held, because the replay has those decided first.
    """
    return f"""({attempt}.state = 'waiting' AND NOT {attempt}.is_replayed AND EXISTS (
        SELECT FROM replays WHERE state <> 'finished'
          AND (since < {attempt}.requested_at OR {attempt}.purpose <> 'withdrawal')))"""


def awaits_message_sql(attempt: str) -> str:
    """Return the SQL condition that the replay holds an attempt, and has not republished its id yet."""
    return f"({is_held_sql(attempt)} AND {attempt}.first_signed_at IS NULL AND {attempt}.purpose <> 'repeat')"


def waits_for_replay(attempt: str) -> str:
    """Return the SQL condition that the password attempt with this alias waits for the open replay."""
    return f"""({is_held_sql(attempt)} OR {attempt}.purpose = 'withdrawal' AND {attempt}.state = 'waiting'
        AND {follows_lost_backlog(attempt)})"""


def is_catching_up_sql(request: str) -> str:
    """Return the SQL condition that attempts of this request's seller have waited for a finished replay."""
    return f"""(NOT EXISTS (SELECT FROM replays WHERE state <> 'finished') AND EXISTS (
        SELECT FROM replays AS r, password_attempts AS e
        WHERE (e.shop_id, e.seller_id) = ({request}.shop_id, {request}.seller_id)
          AND e.state IN ('waiting', 'counted') AND e.requested_at <= r.finished_at))"""
