"""
The rollup by day, from which reports read a period and a past balance without reading their postings.

It has a horizon of its own, which follows that of the subtotals. So it can catch up with an existing ledger
in portions, and its sums plus the postings from that horizon on are right at every step.
"""

from typing import Final

from sqlalchemy import Connection, text

from infra.postgres.days import utc_day_sql
from infra.postgres.deployment import Gate

# About a second of reading. A transaction's postings stay together.
_POSTINGS_AT_ONCE: Final = 500_000
# The columns that a row of `day_subtotals` has besides its day and its sums.
GROUP_COLUMNS: Final = "shop_id, currency, kind, debit, credit"
_DAYS: Final = f"SELECT day, {GROUP_COLUMNS}, postings, total_minor FROM day_subtotals"
_POSTINGS: Final = f"SELECT {utc_day_sql('booked_at')}, {GROUP_COLUMNS}, 1, amount_minor FROM postings"
_IS_NOT_SUMMED: Final = "xact >= (SELECT day_horizon FROM seal) AND xact >= CAST(:day_horizon AS xid8)"


def roll_up_days(connection: Connection) -> None:
    """
    Add the next rolled-up postings to their days. The caller has locked the `seal` row.

    It waits for the gate, because `recover rebuild-rollup` of 0.13 changes transaction ids and would leave
    this horizon as it is.
    """
    connection.execute(
        text(f"""
            WITH bounds AS (
                SELECT day_horizon AS low, least(horizon, (
                    SELECT xact FROM postings WHERE xact > (SELECT day_horizon FROM seal)
                    ORDER BY xact OFFSET :most LIMIT 1
                )) AS high
                FROM seal WHERE {Gate.RELEASE_0_14.sql}
            ),
            folded AS (
                INSERT INTO day_subtotals AS old (day, {GROUP_COLUMNS}, postings, total_minor)
                SELECT {utc_day_sql("booked_at")} AS day, {GROUP_COLUMNS}, count(*), sum(amount_minor)
                FROM postings WHERE xact >= (SELECT low FROM bounds) AND xact < (SELECT high FROM bounds)
                GROUP BY day, {GROUP_COLUMNS}
                ON CONFLICT (day, {GROUP_COLUMNS}) DO UPDATE
                SET postings = old.postings + excluded.postings,
                    total_minor = old.total_minor + excluded.total_minor
            )
            UPDATE seal SET day_horizon = high FROM bounds WHERE high > low
        """),
        {"most": _POSTINGS_AT_ONCE},
    )


def clear_days(connection: Connection) -> None:
    """Let the next rollups sum every day again."""
    connection.execute(text("UPDATE seal SET day_horizon = '0'"))
    connection.execute(text("DELETE FROM day_subtotals"))


def find_day_horizon(connection: Connection) -> str:
    """Return the value of `:day_horizon` for `booked_since_sql`."""
    return str(connection.execute(text("SELECT day_horizon FROM seal")).scalar_one())


def booked_since_sql(time: str) -> str:
    """
    SQL for the `postings` and the `total_minor` booked from a time on, by `day` and `GROUP_COLUMNS`.

    A group can have several rows. It needs `:day_horizon`, which may be out of date: that only shows the
    planner how few postings are not summed yet.
    """
    first_whole_day = f"({utc_day_sql(f"({time} - interval '1 microsecond')")} + 1)"
    midnight = _start_of_sql(first_whole_day)
    return f"""(
        {_DAYS} WHERE day >= {first_whole_day}
        UNION ALL
        {_POSTINGS} WHERE booked_at >= {midnight} AND {_IS_NOT_SUMMED}
        UNION ALL
        {_POSTINGS} WHERE {time} < {midnight} AND booked_at >= {time} AND booked_at < {midnight}
    )"""


def booked_before_sql(time: str) -> str:
    """SQL like `booked_since_sql`, for all earlier postings."""
    midnight = _start_of_sql(utc_day_sql(time))
    return f"""(
        {_DAYS} WHERE day < {utc_day_sql(time)}
        UNION ALL
        {_POSTINGS} WHERE booked_at < {midnight} AND {_IS_NOT_SUMMED}
        UNION ALL
        {_POSTINGS} WHERE {midnight} < {time} AND booked_at >= {midnight} AND booked_at < {time}
    )"""


def is_in_first_half_sql(time: str) -> str:
    """SQL for whether fewer summed days precede a time than follow it."""
    middle = "SELECT min(day) + (max(day) - min(day)) / 2 FROM day_subtotals"
    return f"coalesce({utc_day_sql(time)} < ({middle}), false)"


def _start_of_sql(day: str) -> str:
    return f"(CAST({day} AS timestamp) AT TIME ZONE 'UTC')"
