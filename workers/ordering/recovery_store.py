"""
SQL for the withdrawals and refunds that are set aside after a data loss.

The lost database may have accepted them with money from releases that are not repeated yet. While they are
set aside, neither the replay nor any other request waits for its turn behind them.
"""

from datetime import datetime
from typing import Final, NamedTuple

from sqlalchemy import Connection, text

from schemas.disputes import RefundRequested

# No relay has checked this database for data loss since its server started.
_IS_UNCHECKED: Final = """(EXISTS (SELECT FROM high_water_marks WHERE forgotten_id IS NULL) AND (
    SELECT at FROM high_water_marks
    WHERE forgotten_id IS NULL AND server_started_at = pg_postmaster_start_time()
      AND database_oid = (SELECT CAST(oid AS bigint) FROM pg_database WHERE datname = current_database())
    ORDER BY at DESC LIMIT 1) IS NULL)"""

# A pending refund awaits its own queue only if it is set aside.
SET_ASIDE_AWAITS: Final = RefundRequested.HANDLING.queue


class Recovery(NamedTuple):
    """How far the recovery from the latest data loss has come; the times are None if there never was one."""

    is_unchecked: bool
    awaits_replay: bool
    outage_at: datetime | None
    replayed_at: datetime | None


def is_unchecked(connection: Connection) -> bool:
    """Return whether no relay has checked this database for data loss since its server started."""
    return bool(connection.scalar(text(f"SELECT {_IS_UNCHECKED}")))


def find_recovery(connection: Connection) -> Recovery:
    query = text(f"""
        SELECT {_IS_UNCHECKED},
               EXISTS (SELECT FROM replays WHERE state <> 'finished') OR EXISTS (
                   SELECT FROM forgotten WHERE state = 'open' AND NOT EXISTS (
                       SELECT FROM replays WHERE asked_at >= greatest(found_at, forgotten_until))),
               -- A loss that was not detected ends, at the latest, where operators requested its replay.
               greatest((SELECT max(forgotten_until) FROM forgotten), (
                   SELECT max(asked_at) FROM replays
                   WHERE NOT EXISTS (SELECT FROM forgotten WHERE forgotten_until >= since))),
               (SELECT max(finished_at) FROM replays)
    """)
    is_unchecked, awaits_replay, outage_at, replayed_at = connection.execute(query).one()
    return Recovery(
        is_unchecked=is_unchecked, awaits_replay=awaits_replay, outage_at=outage_at, replayed_at=replayed_at
    )


def restore_point_sql(booked_at: str) -> str:
    """
    SQL for the restore point of the first data loss since a request was booked; null if there was none.

    Until a relay has checked a new server, anything after the booking may be lost.
    """
    return f"""least(
        (SELECT min(coalesce(forgotten_from, {booked_at})) FILTER (WHERE forgotten_until >= {booked_at})
         FROM forgotten),
        (SELECT min(since) FROM replays WHERE since >= {booked_at}),
        CASE WHEN {_IS_UNCHECKED} THEN {booked_at} END)"""


def is_in_recovery_sql(withdrawal: str) -> str:
    """SQL for whether a withdrawal was set aside and is still undecided; an index has this condition."""
    return f"({withdrawal}.state = 'checking' AND {withdrawal}.recovery_state IS NOT NULL)"


def is_set_aside_sql(payout_id: str) -> str:
    """SQL for whether the withdrawal with this id is set aside now."""
    return f"""coalesce((SELECT aside.recovery_state IN ('unasked', 'paid', 'unpaid')
        FROM withdrawals AS aside WHERE aside.payout_id = {payout_id}), false)"""


def is_refund_set_aside_sql(event: str) -> str:
    """SQL for whether a row of `pending_events` is a refund that is set aside."""
    return f"""({event}.type = '{RefundRequested.TYPE}' AND NOT {event}.has_failed
        AND {event}.awaits IS NOT DISTINCT FROM '{SET_ASIDE_AWAITS}')"""


def follows_refund_sql(withdrawal: str) -> str:
    """SQL for whether a refund that is set aside needs the balance of this withdrawal's seller."""
    return f"""EXISTS (
        SELECT FROM pending_events AS refund WHERE {is_refund_set_aside_sql("refund")}
          AND subjects @> ARRAY[concat_ws('/', 'balance', {withdrawal}.shop_id, {withdrawal}.seller_id)])"""
