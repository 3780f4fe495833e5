"""SQL for outages and pauses of releases. The view `interruptions` has both."""

from collections.abc import Iterable
from datetime import datetime
from typing import Final, TypedDict, cast

from sqlalchemy import Connection, exists, select, text, update

from accounting.actions.stop_store import PauseKind, with_later_causes_sql
from accounting.actions.store import call
from infra.postgres.deployment import find_day_length
from infra.postgres.tables import release_pauses
from infra.settings import DAY_SECONDS
from ledger.ids import ALL_SHOPS, ShopId
from workers.escrow.interruptions.decisions import Interruption, OutageDelay, end_of_wait
from workers.escrow.interruptions.proposal_store import proposal_wait_sql
from workers.ordering.outage_store import IS_PLAUSIBLE, RECENT_WAITS_SQL

_IS_IN_FORCE: Final = f"i.waits_until > statement_timestamp() AND {IS_PLAUSIBLE}"
# A pause of all shops, or the wait after it, delays even the holds that were due in a data loss.
DELAYS_ALL_HOLDS_SQL: Final = f"""EXISTS (
    SELECT FROM interruptions AS i
    WHERE i.cause = 'pause' AND i.shop_id = '{ALL_SHOPS}' AND i.due_from = '-infinity' AND {_IS_IN_FORCE})"""
# The `OutageDelay` in force, if any. It looks back 30 days at most.
OUTAGE_DELAY_SQL: Final = f"""
    WITH recent AS ({RECENT_WAITS_SQL})
    SELECT lower(span) AS since, CAST(extract(epoch FROM upper(span) - lower(span)) AS bigint) AS seconds,
           (SELECT count(*) FROM recent WHERE wait && span) AS outages
    FROM unnest((SELECT range_agg(wait) FROM recent)) AS span WHERE span @> statement_timestamp()
"""
# The keys for `orders` that have just expired. A shop whose keys ended long ago has stopped trading.
EXPIRED_KEYS_SQL: Final = """
    sender_keys AS k WHERE k.sender_kind = 'shop' AND 'orders' = ANY(k.scopes) AND k.revoked_at IS NULL
        AND k.not_after BETWEEN statement_timestamp() - interval '7 days' AND statement_timestamp()"""


def due_at_sql(hold: str) -> str:
    """
    SQL for when a hold is due: `release_at`, or the end of the wait that this falls in; infinity if paused.

    Overlapping waits count as one, since a retry may meet the next interruption. The first branch costs a
    hold only the index lookup of its order's proposals.
    """
    proposal_wait = proposal_wait_sql(hold)
    return f"""CASE
        WHEN {hold}.release_at >= greatest({proposal_wait}, '-infinity', (
            SELECT max(waits_until) FROM interruptions WHERE waits_until > '-infinity'))
        THEN {hold}.release_at
        ELSE coalesce((
            SELECT upper(span) FROM (
                SELECT unnest(range_agg(wait)) AS span FROM (
                    SELECT tstzrange(i.due_from, i.waits_until) FROM interruptions AS i
                    WHERE i.waits_until > {hold}.release_at AND i.shop_id IN ('{ALL_SHOPS}', {hold}.shop_id)
                      AND {IS_PLAUSIBLE}
                    UNION ALL
                    SELECT tstzrange({hold}.release_at, greatest({hold}.release_at, {proposal_wait}))
                ) AS waits (wait)) AS merged
            WHERE span @> {hold}.release_at), {hold}.release_at) END"""


def cause_sql(hold: str, due_at: str) -> str:
    """SQL for the `DelayCause` that delays a hold until `due_at`; null if nothing does."""
    return f"""CASE WHEN {due_at} > {hold}.release_at THEN (
        SELECT coalesce(max(i.cause), 'refund_proposal') FROM interruptions AS i
        WHERE i.waits_until = {due_at} AND i.shop_id IN ('{ALL_SHOPS}', {hold}.shop_id)) END"""


def record_outage(
    connection: Connection, started_at: datetime, ended_at: datetime, *, shop_id: str = ALL_SHOPS
) -> datetime:
    """Record an outage, or extend the one with this start; return the end of its wait."""
    waits_until: datetime = connection.execute(
        text("""
            INSERT INTO outages AS old (shop_id, started_at, ended_at, waits_until)
            VALUES (:shop, :started, :ended, :until)
            ON CONFLICT (shop_id, started_at) DO UPDATE
            SET ended_at = greatest(old.ended_at, excluded.ended_at),
                waits_until = greatest(old.waits_until, excluded.waits_until)
            RETURNING waits_until
        """),
        {
            "shop": shop_id,
            "started": started_at,
            "ended": ended_at,
            "until": _end_of_wait(connection, started_at, ended_at),
        },
    ).scalar_one()
    return waits_until


def _end_of_wait(connection: Connection, started_at: datetime, ended_at: datetime) -> datetime:
    return end_of_wait(started_at, ended_at, day_seconds=find_day_length(connection) or DAY_SECONDS)


def find_in_force(connection: Connection, *, limit: int) -> tuple[Interruption, ...]:
    """Return the interruptions that delay releases now, those with the latest end first."""
    rows = connection.execute(
        text(f"""
            SELECT shop_id, started_at, ended_at FROM interruptions AS i WHERE {_IS_IN_FORCE}
            ORDER BY waits_until DESC, shop_id <> '{ALL_SHOPS}', shop_id LIMIT :limit
        """),
        {"limit": limit},
    )
    return tuple(Interruption(**row._asdict()) for row in rows)


def find_outage_delay(connection: Connection) -> OutageDelay | None:
    """Return the total delay by the outages that stop releases now, and by those that they prolong."""
    row = connection.execute(text(OUTAGE_DELAY_SQL)).one_or_none()
    return None if row is None else OutageDelay(**row._asdict())


def restore_lost(connection: Connection, known: Iterable[Interruption], *, now: datetime) -> None:
    """
    Record again, as outages, those interruptions that a restored database lacks; later versions come last.

    The replay then finds the holds held that were held the first time. A pause that was still open ends
    `now`, and operators repeat it during its wait. One whose resumption was lost stays open, because only
    operators may end it, but it no longer stops the holds that were released in the lost period.
    """
    is_open = {
        (row.shop_id, row.started_at): row.ended_at is None
        for row in connection.execute(
            text("SELECT shop_id, started_at, ended_at FROM interruptions WHERE cause = 'pause'")
        )
    }
    latest = {(version.shop_id, version.started_at): version for version in known}
    for key, interruption in latest.items():
        if key not in is_open or (is_open[key] and interruption.ended_at is not None):
            ended_at = max(interruption.started_at, interruption.ended_at or now)
            record_outage(connection, interruption.started_at, ended_at, shop_id=interruption.shop_id)


def pause_releases(connection: Connection, shop_id: ShopId | None, *, by: str, why: str) -> bool:
    """Pause the releases of one shop or of all, with an operator's login; False if already paused."""
    values = {"shop": shop_id, "by": by, "why": why}
    return bool(call(connection, text("SELECT pause_releases(:shop, :by, :why)"), values))


def pause_for_data_loss(connection: Connection, *, why: str) -> None:
    """Pause all releases in Holdfast's own name, or extend the open pause, to holds of any due time."""
    connection.execute(
        text(f"""
            INSERT INTO release_pauses (shop_id, paused_at, paused_by, reason, data_loss_at)
            VALUES ('{ALL_SHOPS}', clock_timestamp(), 'holdfast', :why, clock_timestamp())
            ON CONFLICT (shop_id) WHERE resumed_at IS NULL DO UPDATE SET data_loss_at = excluded.data_loss_at
        """),
        {"why": why},
    )


def pause_for_expired_keys(connection: Connection) -> None:
    """Pause the releases of each shop that cannot dispute since its last key expired; once for each key."""
    connection.execute(
        text(f"""
            INSERT INTO release_pauses (shop_id, paused_at, paused_by, reason)
            SELECT DISTINCT k.sender_id, statement_timestamp(), 'holdfast', 'its last key for orders expired'
            FROM {EXPIRED_KEYS_SQL}
              AND NOT EXISTS (
                  SELECT FROM sender_keys AS other
                  WHERE (other.sender_kind, other.sender_id) = ('shop', k.sender_id)
                    AND 'orders' = ANY(other.scopes) AND other.revoked_at IS NULL
                    AND other.not_before <= statement_timestamp()
                    AND coalesce(other.not_after, 'infinity') > statement_timestamp())
              AND NOT EXISTS (
                  SELECT FROM release_pauses AS p
                  WHERE p.shop_id = k.sender_id AND coalesce(p.resumed_at, 'infinity') >= k.not_after)
            ON CONFLICT DO NOTHING
        """)
    )


def is_paused(connection: Connection, shop_id: ShopId | None) -> bool:
    """Return whether a shop has an open pause of its own, or for None whether all shops have one."""
    p = release_pauses.c
    return bool(
        connection.scalar(select(exists().where(p.shop_id == (shop_id or ALL_SHOPS), p.resumed_at.is_(None))))
    )


def end_pause(connection: Connection, shop_id: ShopId | None, *, now: datetime) -> datetime | None:
    """End a pause and return the end of its wait; None if there was no pause."""
    p = release_pauses.c
    is_open = (p.shop_id == (shop_id or ALL_SHOPS), p.resumed_at.is_(None))
    paused_at = connection.scalar(select(p.paused_at).where(*is_open).with_for_update())
    if paused_at is None:
        return None
    resumed_at = max(paused_at, now)
    waits_until = _end_of_wait(connection, paused_at, resumed_at)
    connection.execute(
        update(release_pauses).where(*is_open).values(resumed_at=resumed_at, waits_until=waits_until)
    )
    return waits_until


class ListedInterruption(TypedDict):
    """A pause or an outage, as the JSON output has it."""

    cause: str
    # None for all shops.
    shop: ShopId | None
    started_at: datetime
    ended_at: datetime | None
    # None until it has ended.
    waits_until: datetime | None
    # Only a pause has these two.
    paused_by: str | None
    reason: str | None


def find_interruptions(connection: Connection) -> list[ListedInterruption]:
    """Describe the interruptions that delay releases now."""
    rows = connection.execute(
        text(f"""
            SELECT i.cause, nullif(i.shop_id, '{ALL_SHOPS}') AS shop, i.started_at, i.ended_at,
                   nullif(i.waits_until, 'infinity') AS waits_until, p.paused_by,
                   {with_later_causes_sql(PauseKind.RELEASES, "p")} AS reason
            FROM interruptions AS i
            LEFT JOIN release_pauses AS p
                ON (i.cause, i.shop_id, i.started_at) = ('pause', p.shop_id, p.paused_at)
            WHERE {_IS_IN_FORCE} ORDER BY i.started_at, i.shop_id
        """)
    )
    return [cast("ListedInterruption", row._asdict()) for row in rows]
