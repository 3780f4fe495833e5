"""Report holds that stay held for lack of a delivery: at their deadline, and when their dispute ends."""

from collections.abc import Collection, Sequence
from datetime import datetime
from typing import Final
from uuid import UUID

from sqlalchemy import Connection, Row, text

from accounting.facts import awaits_delivery_sql, is_funded_sql, is_open_hold_sql, left_of_hold_sql
from accounting.journal.unit_of_work import UnitOfWork
from infra.postgres.arrays import uuid_array
from infra.postgres.lookups import FENCE
from infra.postgres.sweep_marks import next_window
from ledger.ids import delivery_overdue_id
from schemas.fields import MAX_PROTECTION_DAYS
from schemas.outgoing import DeliveryOverdue
from workers.escrow.holds.release_conditions_store import is_newly_overdue_sql
from workers.escrow.holds.store import mark_missed_deadlines
from workers.ordering.replay_store import find_replay_position

# The index has `release_at`, which is a protection period after the deadline.
_CANDIDATES: Final = f"""
    FROM holds AS h
    WHERE h.state = 'held' AND {awaits_delivery_sql("h")} AND h.missed_deadline IS NULL
      AND h.release_at <= statement_timestamp() + (
          SELECT make_interval(secs => {MAX_PROTECTION_DAYS} * protection_day_seconds) FROM deployment)
"""


def report_overdue_deliveries(work: UnitOfWork, *, rows: int) -> None:
    """Emit `delivery.overdue` once for each deadline, among the next `rows` undelivered holds."""
    # A replay may still bring the delivery.
    if find_replay_position(work.connection) is not None:
        return
    found = _find_overdue(work.connection, now=work.certain_now, rows=rows)
    if not found:
        return
    marked = mark_missed_deadlines(work.connection, found, now=work.certain_now)
    for hold in _describe(work.connection, marked):
        overdue = DeliveryOverdue(
            hold_id=str(hold.hold_id),
            order_id=hold.order_id,
            seller_id=hold.seller_id,
            amount=hold.left_minor,
            currency=hold.currency,
            deliver_by=hold.missed_deadline,
        )
        work.emit(delivery_overdue_id(hold.hold_id, hold.missed_deadline), hold.shop_id, overdue)


def warn_of_missing_delivery(connection: Connection, hold_ids: Collection[UUID]) -> str | None:
    """Return a warning if any of these holds still needs a delivery, which a resolution does not replace."""
    query = text(f"""
        SELECT seller_id FROM unnest(CAST(:ids AS uuid[])) AS given(id)
        CROSS JOIN LATERAL (SELECT * FROM holds WHERE hold_id = given.id LIMIT 1) AS h
        WHERE {is_open_hold_sql("h")} AND {awaits_delivery_sql("h")} ORDER BY seller_id
    """)
    sellers = ", ".join(connection.scalars(query, {"ids": uuid_array(hold_ids)}))
    return f"the money of {sellers} stays held until its delivery is reported" if sellers else None


def _find_overdue(connection: Connection, *, now: datetime, rows: int) -> list[UUID]:
    """Scan in windows, since any number of unpaid orders may be past their deadline."""
    window = next_window(connection, "deliveries", f"SELECT release_at AS moment {_CANDIDATES}", rows=rows)
    query = text(f"""
        SELECT hold_id FROM (
            SELECT * {_CANDIDATES} AND h.release_at > :after AND h.release_at <= :until {FENCE}
        ) AS h
        CROSS JOIN LATERAL (SELECT * FROM payments WHERE payment_id = h.payment_id LIMIT 1) AS p
        WHERE {is_newly_overdue_sql("h", ":now")}
          -- A card's buyer has paid at checkout.
          AND ({is_funded_sql("p")} OR p.provider IS NOT NULL AND p.charged_back_at IS NULL)
    """)
    return list(connection.scalars(query, {"now": now, "after": window.after, "until": window.until}))


def _describe(
    connection: Connection, hold_ids: Sequence[UUID]
) -> Sequence[Row[UUID, str, str, str, int, str, datetime]]:
    query = text(f"""
        SELECT hold_id, shop_id, order_id, seller_id, {left_of_hold_sql("h")} AS left_minor, currency,
               missed_deadline
        FROM unnest(CAST(:ids AS uuid[])) AS given(id)
        CROSS JOIN LATERAL (SELECT * FROM holds WHERE hold_id = given.id LIMIT 1) AS h
    """)
    return connection.execute(query, {"ids": uuid_array(hold_ids)}).all()
