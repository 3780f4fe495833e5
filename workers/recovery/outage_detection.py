"""
Notice outages as gaps between checkpoints (high-water marks).

A relay writes one only while it reaches both the broker and the database. So a gap shows that shops may have
been unable to object, whereas a slow worker leaves none. Watermarks, and with them releases, do not advance
while a gap is unrecorded: see `may_hide_outage`.
"""

from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Final

from sqlalchemy import Connection

from workers.escrow.interruptions.store import record_outage
from workers.recovery.high_water_store import LastCheckpoint, find_last_checkpoint

# How late a checkpoint may be after a lost connection or a relay's start. Another relay's are within this.
_GRACE_AFTER_FAILURE: Final = timedelta(seconds=1)
# How late it may be without any failure: the relay may be slow, but a server may also have hung.
_GRACE: Final = timedelta(seconds=10)


@dataclass(frozen=True, slots=True)
class Outage:
    started_at: datetime
    ended_at: datetime
    waits_until: datetime


def notice_outage(
    connection: Connection,
    last: LastCheckpoint | None,
    *,
    now: datetime,
    interval: timedelta,
    has_failed: bool,
) -> Outage | None:
    """
    Record the time since the last checkpoint as an outage, if it may have been one.

    Read `last` after the check for data loss, which stores the broker's checkpoints. After a restore the
    outage then starts at the last of those, since holds that were due earlier may have been paid out.

    `interval` is the usual time between checkpoints. `has_failed` says whether this relay has started, or
    lost a connection, since its own last one.
    """
    grace = _GRACE_AFTER_FAILURE if has_failed else _GRACE
    if last is None or (last.is_of_this_server and now - last.at <= interval + grace):
        return None
    ended_at = max(last.at, now)
    return Outage(last.at, ended_at, record_outage(connection, last.at, ended_at))


def notice_lasting_outage(connection: Connection, *, interval: timedelta) -> None:
    """
    Record the outage so far, while the broker's checkpoints cannot be read.

    If only their stream is missing, releases then wait and other work continues. A new server may be a
    restored one, whose outage starts at a checkpoint that is not known yet.
    """
    last = find_last_checkpoint(connection)
    if last is not None and last.is_of_this_server:
        notice_outage(connection, last, now=last.now, interval=interval, has_failed=True)


def may_hide_outage(connection: Connection, *, interval: timedelta) -> bool:
    """Return whether an outage may have happened that no relay has recorded yet."""
    last = find_last_checkpoint(connection)
    if last is None:
        return False
    recorded_until = max(last.at, last.outage_until or last.at)
    return not last.is_of_this_server or last.now - recorded_until > interval + _GRACE_AFTER_FAILURE
