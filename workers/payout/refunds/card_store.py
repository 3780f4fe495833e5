"""SQL for card refunds, which no bank sends: they settle in parts, reopen, and can be cancelled."""

from collections import defaultdict
from collections.abc import Collection, Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Final
from uuid import UUID

from sqlalchemy import Connection, text, update

from accounting.journal.card_refunds import open_sql, reimbursed_sql
from infra.postgres.arrays import uuid_array
from infra.postgres.lookups import FENCE, has_key_sql, lookup_sql
from infra.postgres.tables import refund_parts
from ledger.ids import SellerId
from workers.payout.refunds.store import leave_open

_PAYMENTS: Final = lookup_sql("payments", "*", {"payment_id": "CAST(:ids AS uuid[])"})


@dataclass(slots=True)
class CardPart:
    """One seller's part of a card refund; minor units."""

    refund_key: UUID
    refund_id: str
    event_id: str
    attempt: int
    hold_id: UUID
    seller_id: SellerId
    amount_minor: int
    open_minor: int
    reimbursed_minor: int
    cancelled_minor: int
    named_fee_minor: int | None = None

    @property
    def settled_minor(self) -> int:
        return self.amount_minor - self.open_minor - self.reimbursed_minor - self.cancelled_minor


def find_parts(connection: Connection, payment_ids: Collection[UUID]) -> dict[UUID, list[CardPart]]:
    """Return the parts of these locked orders' refunds, by order, the oldest refund first."""
    found: dict[UUID, list[CardPart]] = defaultdict(list)
    rows = connection.execute(
        text(f"""
            SELECT p.payment_id, r.refund_key, r.refund_id, r.event_id, r.attempt, part.hold_id,
                   part.seller_id, part.amount_minor, {open_sql("r", "part")}, {reimbursed_sql("r", "part")},
                   part.cancelled_minor, part.named_fee_minor
            FROM ({_PAYMENTS}) AS p
            CROSS JOIN LATERAL (
                SELECT * FROM refunds WHERE (shop_id, order_id) = (p.shop_id, p.order_id) {FENCE}
            ) AS r
            CROSS JOIN LATERAL (SELECT * FROM refund_parts WHERE refund_key = r.refund_key {FENCE}) AS part
            ORDER BY r.requested_at, r.refund_key, part.seller_id
        """),
        {"ids": uuid_array(payment_ids)},
    )
    for row in rows:
        # PostgreSQL names these two columns after their expressions.
        open_minor = row.case
        reimbursed_minor = row.coalesce
        part = CardPart(
            refund_key=row.refund_key,
            refund_id=row.refund_id,
            event_id=row.event_id,
            attempt=row.attempt,
            hold_id=row.hold_id,
            seller_id=row.seller_id,
            amount_minor=row.amount_minor,
            open_minor=open_minor,
            reimbursed_minor=reimbursed_minor,
            cancelled_minor=row.cancelled_minor,
            named_fee_minor=row.named_fee_minor,
        )
        found[row.payment_id].append(part)
    return found


def write_open(connection: Connection, parts: Sequence[CardPart], *, now: datetime) -> None:
    """Save the open amounts of all parts of some refunds, and the refunds' states that follow from them."""
    leave_open(connection, [(part.refund_key, part.hold_id, part.open_minor) for part in parts])
    connection.execute(
        text(f"""
            UPDATE refunds AS r SET open_minor = given.minor, touched_at = :now,
                state = CASE WHEN given.minor = 0 THEN given.ended
                             WHEN r.state = 'waiting' THEN r.state ELSE 'ready' END,
                -- What the shop paid itself is withheld for some days from this time.
                ended_at = CASE WHEN given.minor = 0 THEN :now WHEN r.attempt > 0 THEN r.ended_at END
            FROM (
                SELECT refund_key, CAST(sum(minor) AS bigint) AS minor,
                       CASE WHEN bool_or(is_cancelled) THEN 'cancelled' ELSE 'settled' END AS ended
                FROM unnest(CAST(:keys AS uuid[]), CAST(:minor AS bigint[]), CAST(:cancelled AS boolean[]))
                    AS one(refund_key, minor, is_cancelled)
                GROUP BY refund_key
            ) AS given
            WHERE {has_key_sql("r.refund_key", "given.refund_key")}
        """),
        {
            "keys": [part.refund_key for part in parts],
            "minor": [part.open_minor for part in parts],
            "cancelled": [part.cancelled_minor > 0 for part in parts],
            "now": now,
        },
    )


def write_ended(connection: Connection, parts: Sequence[CardPart]) -> None:
    """Save how much of each part operators have cancelled, or recorded as paid another way."""
    for part in parts:
        connection.execute(
            update(refund_parts)
            .filter_by(refund_key=part.refund_key, hold_id=part.hold_id)
            .values(reimbursed_minor=part.reimbursed_minor, cancelled_minor=part.cancelled_minor)
        )
