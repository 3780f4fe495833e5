"""SQL for what outages mean for the periods in which somebody can object. The relay records them."""

from datetime import datetime
from typing import Final

from sqlalchemy import Connection, text

from ledger.outage_waits import OutageWaits

# For a row `i` of `interruptions`. One that ended while the clock was far ahead would otherwise stop releases
# until that date.
IS_PLAUSIBLE: Final = "coalesce(i.ended_at < statement_timestamp() + interval '1 day', true)"
# The outages of all shops in the last 30 days, each from its start to the end of its wait.
RECENT_WAITS_SQL: Final = f"""
    SELECT tstzrange(i.started_at, i.waits_until) AS wait FROM interruptions AS i
    WHERE i.cause = 'outage' AND i.shop_id = '*' AND {IS_PLAUSIBLE}
      AND i.waits_until > statement_timestamp() - interval '30 days'
"""
# Here and below, a time in the future is from a clock that was ahead.
LOST_UNTIL_SQL: Final = """
    SELECT max(forgotten_until) FROM forgotten WHERE state <> 'ended' AND forgotten_until <= clock_timestamp()
"""
_WAITS: Final = text(f"""
    SELECT lower(span), upper(span)
    FROM unnest((SELECT range_agg(wait) FROM ({RECENT_WAITS_SQL}) AS recent)) AS span
""")


def find_outage_waits(connection: Connection) -> OutageWaits:
    """Return the recent outages with their waits. Those that overlap count as one."""
    return OutageWaits(tuple((since, until) for since, until in connection.execute(_WAITS)))


def find_decided_until(connection: Connection) -> datetime | None:
    """
    Return until when it is decided whether the API was down; None if no relay checks it.

    A hold or a cooling-off that ends later waits. Read it before the outages, so that they include the one
    that was recorded with it. A period that a restore has lost does not wait for a check.
    """
    decided_until: datetime | None = connection.scalar(
        text(f"""
            SELECT greatest(
                CASE WHEN decided_until <= clock_timestamp() THEN decided_until ELSE to_timestamp(0) END,
                ({LOST_UNTIL_SQL}))
            FROM api_check WHERE decided_until IS NOT NULL
        """)
    )
    return decided_until
