"""SQL for payout schedules, and for the withdrawals that are their runs."""

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from datetime import date, datetime
from typing import Any, Final, cast
from uuid import UUID

from sqlalchemy import Connection, Row, insert, select, text

from accounting.journal.postings import SellerCurrency, key_arrays
from infra.postgres.arrays import uuid_array
from infra.postgres.tables import password_attempts, payout_schedules
from ledger.ids import SellerId, ShopId
from ledger.states import ScheduleEnd
from workers.payout.identity.verification.store import is_unverified_sql
from workers.payout.schedules.decisions import Recurrence, Schedule, ScheduleKey

_GIVEN: Final = """
    unnest(CAST(:shops AS text[]), CAST(:sellers AS text[]), CAST(:schedules AS text[]))
        AS given(shop_id, seller_id, schedule_id)
"""


def _arrays(keys: Collection[ScheduleKey]) -> dict[str, list[str]]:
    return {
        "shops": [key.shop_id for key in keys],
        "sellers": [key.seller_id for key in keys],
        "schedules": [key.schedule_id for key in keys],
    }


def _schedule(row: Row[Any]) -> Schedule:
    return Schedule(
        shop_id=row.shop_id,
        seller_id=row.seller_id,
        schedule_id=row.schedule_id,
        destination_id=row.destination_id,
        currency=row.currency,
        recurrence=Recurrence(row.frequency, row.day),
        next_due=row.next_due,
        set_at=row.set_at,
        ended_at=row.ended_at,
        end_reason=row.end_reason and ScheduleEnd(row.end_reason),
    )


def find_schedules(
    connection: Connection, keys: Iterable[ScheduleKey], *, lock: bool = False
) -> dict[ScheduleKey, Schedule]:
    """Return the schedules that were set, also ended ones; `lock` locks them in key order."""
    rows = connection.execute(
        text(f"""
            SELECT s.* FROM (SELECT * FROM {_GIVEN} ORDER BY 1, 2, 3) AS given
            CROSS JOIN LATERAL (
                SELECT * FROM payout_schedules
                WHERE (shop_id, seller_id, schedule_id) = (given.shop_id, given.seller_id, given.schedule_id)
                  AND set_at IS NOT NULL
                LIMIT 1 {"FOR UPDATE" if lock else ""}
            ) AS s
        """),
        _arrays(set(keys)),
    )
    return {schedule.key: schedule for schedule in map(_schedule, rows)}


def list_schedules(connection: Connection, shop_id: ShopId, seller_id: SellerId) -> list[Schedule]:
    """Return a seller's schedules, also ended ones: the active ones first, and then the newest."""
    s = payout_schedules.c
    query = select(payout_schedules).filter_by(shop_id=shop_id, seller_id=seller_id)
    query = query.where(s.set_at.is_not(None)).order_by(
        s.ended_at.is_not(None), s.set_at.desc(), s.schedule_id
    )
    return list(map(_schedule, connection.execute(query)))


def find_active(connection: Connection, shop_id: ShopId, seller_id: SellerId) -> list[Schedule]:
    query = select(payout_schedules).filter_by(shop_id=shop_id, seller_id=seller_id, ended_at=None)
    return list(map(_schedule, connection.execute(query)))


def is_id_used(connection: Connection, key: ScheduleKey) -> bool:
    """Return whether a schedule was set or cancelled under this id."""
    query = select(payout_schedules.c.schedule_id).filter_by(**key._asdict())
    return connection.scalar(query) is not None


def find_scheduling_shops(connection: Connection, shop_ids: Iterable[str]) -> set[str]:
    """Return those of the shops that allow scheduled payouts."""
    return set(
        connection.scalars(
            text("SELECT shop_id FROM shops WHERE scheduled_payouts AND shop_id = ANY(CAST(:ids AS text[]))"),
            {"ids": sorted(set(shop_ids))},
        )
    )


def find_signing_day(connection: Connection, attempt_id: UUID) -> date | None:
    """Return the day on which the request of a password attempt was signed."""
    return cast(
        "date | None",
        connection.scalar(select(password_attempts.c.signed_on).filter_by(attempt_id=attempt_id)),
    )


def insert_schedule(connection: Connection, schedule: Schedule, *, attempt_id: UUID) -> None:
    """Store a schedule with the password attempt that allowed it; the seller's row must be locked."""
    connection.execute(
        insert(payout_schedules).values(
            **schedule.key._asdict(),
            destination_id=schedule.destination_id,
            currency=schedule.currency,
            frequency=schedule.recurrence.interval,
            day=schedule.recurrence.day,
            attempt_id=attempt_id,
            set_at=schedule.set_at,
            next_due=schedule.next_due,
        )
    )


def insert_cancelled_ids(connection: Connection, keys: Collection[ScheduleKey], *, now: datetime) -> None:
    """Use up the ids of cancellations that found no schedule."""
    connection.execute(
        text(f"""
            INSERT INTO payout_schedules (shop_id, seller_id, schedule_id, ended_at, end_reason)
            SELECT *, :now, '{ScheduleEnd.CANCELLED}' FROM {_GIVEN} ORDER BY 1, 2, 3
            ON CONFLICT DO NOTHING
        """),
        {**_arrays(keys), "now": now},
    )


def mark_ended(
    connection: Connection, keys: Collection[ScheduleKey], reason: ScheduleEnd, *, now: datetime
) -> None:
    """End locked, active schedules."""
    connection.execute(
        text(f"""
            UPDATE payout_schedules AS s SET ended_at = :now, end_reason = :reason FROM {_GIVEN}
            WHERE (s.shop_id, s.seller_id, s.schedule_id)
                = (given.shop_id, given.seller_id, given.schedule_id)
        """),
        {**_arrays(keys), "now": now, "reason": reason.value},
    )


def advance(connection: Connection, runs: Mapping[ScheduleKey, tuple[UUID, date]]) -> None:
    """Record the latest run of locked schedules: its payout id, and the due date after it."""
    connection.execute(
        text("""
            UPDATE payout_schedules AS s SET last_payout_id = given.payout_id, next_due = given.next_due
            FROM unnest(CAST(:shops AS text[]), CAST(:sellers AS text[]), CAST(:schedules AS text[]),
                        CAST(:payouts AS uuid[]), CAST(:dates AS date[]))
                AS given(shop_id, seller_id, schedule_id, payout_id, next_due)
            WHERE (s.shop_id, s.seller_id, s.schedule_id)
                = (given.shop_id, given.seller_id, given.schedule_id)
        """),
        {
            **_arrays(runs),
            "payouts": uuid_array([payout_id for payout_id, _ in runs.values()]),
            "dates": [next_due for _, next_due in runs.values()],
        },
    )


def find_schedules_of_runs(connection: Connection, payout_ids: Iterable[UUID]) -> dict[UUID, ScheduleKey]:
    """Return the schedule of each of these payouts that is a run."""
    rows = connection.execute(
        text("""
            SELECT payout_id, shop_id, seller_id, schedule_id FROM withdrawals
            WHERE payout_id = ANY(CAST(:ids AS uuid[])) AND schedule_id IS NOT NULL
        """),
        {"ids": uuid_array(payout_ids)},
    )
    return {row.payout_id: ScheduleKey(row.shop_id, row.seller_id, row.schedule_id) for row in rows}


@dataclass(frozen=True, slots=True)
class Candidate:
    """
    A schedule with a due date that has no run, and when its previous run was accepted or rejected.

    It may not run while that one is undecided or pending, or while its seller lacks a required verification.
    """

    schedule: Schedule
    may_run: bool
    previous_decided_at: datetime | None


def find_candidates(
    connection: Connection, shop_ids: Collection[str], *, today: date, seller_id: SellerId | None = None
) -> list[Candidate]:
    """Return these shops' active schedules that are due, those that have waited longest first."""
    rows = connection.execute(
        text(f"""
            SELECT s.*, previous.decided_at, (previous.state IN ('checking', 'pending')) IS NOT TRUE
                   AND NOT {is_unverified_sql("s.shop_id", "s.seller_id")} AS may_run
            FROM payout_schedules AS s
            LEFT JOIN LATERAL (
                SELECT state, decided_at FROM withdrawals WHERE payout_id = s.last_payout_id LIMIT 1
            ) AS previous ON true
            WHERE s.ended_at IS NULL AND s.next_due <= :today AND s.shop_id = ANY(CAST(:shops AS text[]))
              {"" if seller_id is None else "AND s.seller_id = :seller"}
            ORDER BY s.next_due, s.set_at, s.seller_id
        """),
        {"shops": sorted(shop_ids), "today": today, "seller": seller_id},
    )
    return [Candidate(_schedule(row), row.may_run, row.decided_at) for row in rows]


def find_undecided_balances(connection: Connection) -> list[SellerCurrency]:
    """Return the balances with a run that is booked, but whose money is not reserved yet."""
    rows = connection.execute(
        text("""
            SELECT shop_id, seller_id, currency FROM withdrawals
            WHERE state = 'checking' AND schedule_id IS NOT NULL
        """)
    )
    return [SellerCurrency(**row._asdict()) for row in rows]


def find_available_without_credits(
    connection: Connection, since: Mapping[SellerCurrency, datetime]
) -> dict[SellerCurrency, int]:
    """Return each available balance less all that was added to it since the given time; minor units."""
    keys: Sequence[SellerCurrency] = [*since]
    rows = connection.execute(
        text("""
            SELECT shop_id, seller_id, currency, b.available_minor - coalesce((
                SELECT sum(p.amount_minor) FROM postings AS p
                WHERE (p.shop_id, p.seller_id, p.currency) = (b.shop_id, b.seller_id, b.currency)
                  AND p.credit = 'available' AND p.booked_at >= given.since), 0) AS minor
            FROM unnest(CAST(:shops AS text[]), CAST(:sellers AS text[]), CAST(:currencies AS text[]),
                        CAST(:since AS timestamptz[])) AS given(shop_id, seller_id, currency, since)
            JOIN available_balances AS b USING (shop_id, seller_id, currency)
        """),
        {**key_arrays(keys), "since": [since[key] for key in keys]},
    )
    return {SellerCurrency(row.shop_id, row.seller_id, row.currency): int(row.minor) for row in rows}
