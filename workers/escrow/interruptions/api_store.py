"""SQL for the relays' checks of the HTTP API. The table `api_check` has at most one row."""

from dataclasses import asdict
from datetime import datetime
from typing import Final

from sqlalchemy import Connection, func, select, text, update
from sqlalchemy.dialects.postgresql import insert

from infra.postgres.engine import read_now
from infra.postgres.tables import api_check
from workers.escrow.interruptions.api_decisions import (
    CHECK_EXPIRY,
    ApiCheck,
    ApiState,
    ApiVerdict,
    evaluate_check,
)
from workers.escrow.interruptions.store import record_outage

_IS_ON: Final = api_check.c.decided_until.is_not(None)
# Here and below, a time in the future is from a clock that was ahead.
_LOST_UNTIL: Final = """
    SELECT max(forgotten_until) FROM forgotten WHERE state <> 'ended' AND forgotten_until <= clock_timestamp()
"""


def record_check(connection: Connection, *, started_at: datetime, problem: str | None) -> ApiVerdict:
    """Record a check that has just ended, and the outage that it shows."""
    connection.execute(insert(api_check).values(checked_at=started_at).on_conflict_do_nothing())
    connection.execute(select(api_check.c.only_one).with_for_update())
    now = read_now(connection)
    verdict = evaluate_check(
        find_api_state(connection),
        ApiCheck(min(started_at, now), now, problem),
        lost_until=connection.scalar(text(_LOST_UNTIL)),
    )
    for outage in verdict.outages:
        record_outage(connection, outage.started_at, outage.ended_at)
    connection.execute(update(api_check).values(asdict(verdict.state)))
    return verdict


def find_api_state(connection: Connection) -> ApiState | None:
    """Return what the checks have shown; None if no relay checks the API."""
    c = api_check.c
    query = select(c.checked_at, c.decided_until, c.outage_started_at, c.problem).where(_IS_ON)
    row = connection.execute(query).one_or_none()
    return None if row is None else ApiState(**row._asdict())


def find_decided_until(connection: Connection) -> datetime | None:
    """
    Return the time before which a hold must have come due to be released; None if no relay checks the API.

    Read it before the holds, so that they show the outage that was recorded with it. The holds of a period
    that a restore has lost do not wait for a check.
    """
    decided_until: datetime | None = connection.scalar(
        text(f"""
            SELECT greatest(
                CASE WHEN decided_until <= clock_timestamp() THEN decided_until ELSE to_timestamp(0) END,
                ({_LOST_UNTIL}))
            FROM api_check WHERE decided_until IS NOT NULL
        """)
    )
    return decided_until


def end_abandoned_check(connection: Connection) -> bool:
    """Let releases go on without the check if no relay makes it any more; return whether that changed."""
    now = func.clock_timestamp()
    ended = connection.execute(
        update(api_check)
        .where(_IS_ON, ~api_check.c.checked_at.between(now - CHECK_EXPIRY, now))
        .values(decided_until=None, outage_started_at=None, problem=None)
    )
    return bool(ended.rowcount)
