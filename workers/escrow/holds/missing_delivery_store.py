"""SQL that finds the holds whose required delivery is missing. `store.py` writes them."""

from collections.abc import Collection, Sequence
from datetime import datetime
from typing import Final, NamedTuple
from uuid import UUID

from sqlalchemy import Connection, text

from accounting.facts import awaits_delivery_sql, is_funded_sql, is_open_hold_sql, left_of_hold_sql
from infra.postgres.arrays import uuid_array
from infra.postgres.lookups import FENCE
from infra.postgres.sweep_marks import next_window
from ledger.ids import ShopId
from schemas.fields import MAX_PROTECTION_DAYS
from workers.escrow.holds.release_conditions_store import is_newly_overdue_sql

# The index has `release_at`, which is a protection period after the deadline.
_CANDIDATES: Final = f"""
    FROM holds AS h
    WHERE h.state = 'held' AND {awaits_delivery_sql("h")} AND h.missed_deadline IS NULL
      AND h.release_at <= statement_timestamp() + (
          SELECT make_interval(secs => {MAX_PROTECTION_DAYS} * protection_day_seconds) FROM deployment)
"""


class OverdueHold(NamedTuple):
    hold_id: UUID
    shop_id: ShopId
    order_id: str
    seller_id: str
    left_minor: int
    currency: str
    missed_deadline: datetime


def find_overdue(connection: Connection, *, now: datetime, rows: int) -> list[UUID]:
    """Return newly overdue holds. It scans in windows, since any number may be unpaid."""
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


def read_overdue(connection: Connection, hold_ids: Sequence[UUID]) -> list[OverdueHold]:
    query = text(f"""
        SELECT hold_id, shop_id, order_id, seller_id, {left_of_hold_sql("h")} AS left_minor, currency,
               missed_deadline
        FROM unnest(CAST(:ids AS uuid[])) AS given(id)
        CROSS JOIN LATERAL (SELECT * FROM holds WHERE hold_id = given.id LIMIT 1) AS h
    """)
    return [OverdueHold(**row._asdict()) for row in connection.execute(query, {"ids": uuid_array(hold_ids)})]


def find_undelivered_sellers(connection: Connection, hold_ids: Collection[UUID]) -> list[str]:
    query = text(f"""
        SELECT seller_id FROM unnest(CAST(:ids AS uuid[])) AS given(id)
        CROSS JOIN LATERAL (SELECT * FROM holds WHERE hold_id = given.id LIMIT 1) AS h
        WHERE {is_open_hold_sql("h")} AND {awaits_delivery_sql("h")} ORDER BY seller_id
    """)
    return list(connection.scalars(query, {"ids": uuid_array(hold_ids)}))
