"""SQL for the due holds of card orders whose own commission could pay their provider's fee."""

from collections.abc import Sequence
from datetime import datetime
from typing import Final, NamedTuple
from uuid import UUID

from sqlalchemy import Connection, text

from accounting.facts import awaits_delivery_sql, is_unfunded_sql
from accounting.reconciliation.reversal_store import awaits_debit_sql
from accounting.reconciliation.settlement_store import IS_OPEN_LINE
from infra.postgres.arrays import uuid_array
from infra.postgres.lookups import FENCE, filter_sql
from ledger.ids import ShopId
from workers.escrow.holds.commission_store import commission_ceiling_sql
from workers.escrow.interruptions.store import due_at_sql
from workers.ordering.replay_store import find_release_limit


class AwaitingFee(NamedTuple):
    """A due hold, and the time from which its order's settlement lines could have been booked."""

    hold_id: UUID
    payment_id: UUID
    shop_id: ShopId
    currency: str
    paid_at: datetime


_IS_UNFUNDED_CARD: Final = (
    f"p.provider IS NOT NULL AND p.state = 'received' AND {is_unfunded_sql('p')}"
    " AND p.charged_back_at IS NULL"
)


def _awaiting_fee_sql(now: str) -> str:
    """The due holds `h` of the payments `p`. The commission is rounded up: the release decides exactly."""
    is_due = filter_sql(f"state = 'held' AND release_at <= {now} AND NOT {awaits_delivery_sql('holds')}")
    return f"""
        CROSS JOIN LATERAL (
            SELECT sum(l.fee_minor) AS fee_minor, max(greatest(s.counted_at, l.changed_at)) AS paid_at
            FROM settlement_lines AS l JOIN settlements AS s USING (settlement_key)
            WHERE (l.provider, l.order_reference) = (p.provider, p.provider_reference)
              AND {filter_sql("l.state = 'waiting' AND l.gross_minor > 0 AND l.is_fee_open")}
              AND {filter_sql("NOT l.is_for_shop AND s.counted_at IS NOT NULL")}
        ) AS paid
        CROSS JOIN LATERAL (
            SELECT *, sum({commission_ceiling_sql("holds")}) OVER () AS commission_minor
            FROM holds WHERE payment_id = p.payment_id AND {is_due}
        ) AS h
        WHERE paid.fee_minor BETWEEN 1 AND h.commission_minor AND NOT {awaits_debit_sql("p")}
    """


def may_pay_own_fee_sql(hold: str, payment: str) -> str:
    """
    SQL for whether a request may fund and release the hold, which is not delayed.

    A request ends that either way: it marks the hold as blocked if the provider's money is not all there.
    """
    return f"""EXISTS (
        SELECT FROM (
            SELECT {hold}.hold_id AS asked_id, {payment}.*
            WHERE {is_unfunded_sql(payment)} AND {hold}.was_blocked IS NOT TRUE
              AND {due_at_sql(hold)} <= statement_timestamp() {FENCE}
        ) AS p
        {_awaiting_fee_sql("statement_timestamp()")}
          AND h.hold_id = p.asked_id AND {_IS_UNFUNDED_CARD})"""


def find_awaiting_fee(
    connection: Connection, hold_ids: Sequence[UUID], *, now: datetime
) -> list[AwaitingFee]:
    """Return such holds among all holds of the orders that these holds belong to; locks nothing."""
    rows = connection.execute(
        text(f"""
            SELECT h.hold_id, p.payment_id, p.shop_id, p.currency, paid.paid_at
            FROM (
                SELECT DISTINCT (SELECT payment_id FROM holds WHERE hold_id = given.id) AS payment_id
                FROM unnest(CAST(:ids AS uuid[])) AS given(id)
            ) AS named
            CROSS JOIN LATERAL (
                SELECT * FROM payments AS p
                WHERE p.payment_id = named.payment_id AND {filter_sql(_IS_UNFUNDED_CARD)} {FENCE}
            ) AS p
            {_awaiting_fee_sql(":now")}
        """),
        {"ids": uuid_array(hold_ids), "now": now},
    )
    return [AwaitingFee(**row._asdict()) for row in rows]


def find_to_retry(connection: Connection, *, now: datetime, tried_before: datetime, limit: int) -> list[UUID]:
    """Return such holds of all shops that were not rescheduled since `tried_before`, untried ones first."""
    return list(
        connection.scalars(
            text(f"""
                SELECT h.hold_id
                FROM (
                    SELECT DISTINCT provider, order_reference FROM settlement_lines
                    WHERE {IS_OPEN_LINE} AND state = 'waiting' AND gross_minor > 0
                ) AS named
                CROSS JOIN LATERAL (
                    SELECT * FROM payments AS p
                    WHERE (p.provider, p.provider_reference) = (named.provider, named.order_reference)
                      AND {_IS_UNFUNDED_CARD} {FENCE}
                ) AS p
                {_awaiting_fee_sql(":now")}
                  -- An interruption or a replay sets timers of its own.
                  AND {due_at_sql("h")} <= least(:now, CAST(:reached AS timestamptz))
                  AND (h.rearmed_at IS NULL OR h.rearmed_at <= :tried_before
                       -- Recorded while the clock was ahead; it has since been set back.
                       OR h.rearmed_at > CAST(:now AS timestamptz) + interval '2 minutes')
                ORDER BY h.rearmed_at NULLS FIRST, h.payment_id LIMIT :limit
            """),
            {
                "now": now,
                "tried_before": tried_before,
                "reached": find_release_limit(connection),
                "limit": limit,
            },
        )
    )
