"""
SQL for operators' corrections of bank refunds; `workers.escrow.clawbacks.corrections` has the rule.

A correction is *open* from its approval until its money has returned. Meanwhile the gate cancels its
transfer.
"""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from typing import Final
from uuid import UUID

from sqlalchemy import Connection, select, text, update

from accounting.facts import is_funded_sql, is_unsent_refund_sql, left_of_refund_sql
from infra.postgres.arrays import uuid_array
from infra.postgres.lookups import FENCE
from infra.postgres.tables import credit_returns, refund_parts, refunds
from ledger.ids import OrderId, SellerId, ShopId
from ledger.states import RefundState
from workers.payout.gate.decisions import TransferStage
from workers.payout.refunds.store import read_orders

# For a refund `r`. A cancelled order has no holds to return money to, and its buyer has the credit back.
_IS_DUE: Final = """r.state = 'failed' AND r.correction_stage IS NOT NULL
    AND (SELECT cancelled_at IS NULL FROM payments WHERE payment_id = r.payment_id)"""


@dataclass(frozen=True, slots=True)
class CorrectablePart:
    """One seller's part of a refund; minor units."""

    hold_id: UUID
    seller_id: SellerId
    amount_minor: int
    named_fee_minor: int | None
    # What earlier corrections have returned.
    cancelled_minor: int
    # What the latest correction leaves for the buyer; None if there was none.
    corrected_minor: int | None
    # What is still to send, and what a chargeback has deducted from it.
    unpaid_minor: int

    @property
    def standing_minor(self) -> int:
        return self.amount_minor - self.cancelled_minor

    @property
    def excess_minor(self) -> int:
        """What the latest correction has yet to return."""
        return 0 if self.corrected_minor is None else self.standing_minor - self.corrected_minor

    @property
    def paid_minor(self) -> int:
        """What earlier attempts have brought the buyer."""
        return self.standing_minor - self.unpaid_minor


@dataclass(frozen=True, slots=True)
class CorrectableRefund:
    """An accepted refund with its order's funding; minor units."""

    refund_key: UUID
    payment_id: UUID
    shop_id: ShopId
    order_id: OrderId
    refund_id: str
    event_id: str
    currency: str
    state: str
    attempt: int
    end_to_end_id: str
    by_credits: bool
    is_being_corrected: bool
    is_card: bool
    is_funded: bool
    is_order_cancelled: bool
    missing_minor: int
    shared_minor: int
    parts: Sequence[CorrectablePart]

    @property
    def is_unsent(self) -> bool:
        return self.state in {RefundState.WAITING, RefundState.READY}


def find_payment_id(connection: Connection, refund_key: UUID) -> UUID | None:
    """Return the order of a refund; None unless the refund was accepted."""
    query = select(refunds.c.payment_id).filter_by(refund_key=refund_key)
    payment_id: UUID | None = connection.scalar(query.where(refunds.c.state != RefundState.REJECTED.value))
    return payment_id


def read_refund(connection: Connection, refund_key: UUID) -> CorrectableRefund:
    """Read an accepted refund; its parts are ordered by seller."""
    parts = connection.execute(
        text(f"""
            SELECT hold_id, seller_id, amount_minor, named_fee_minor, cancelled_minor, corrected_minor,
                   CAST({left_of_refund_sql("part")} + (
                       SELECT coalesce(sum(t.amount_minor), 0) FROM taken_parts AS t
                       WHERE (t.hold_id, t.refund_key) = (part.hold_id, part.refund_key)
                         AND t.returned_at IS NULL) AS bigint) AS unpaid_minor
            FROM refund_parts AS part WHERE refund_key = :key ORDER BY seller_id
        """),
        {"key": refund_key},
    ).mappings()
    refund = connection.execute(
        text(f"""
            SELECT r.refund_key, r.payment_id, r.shop_id, r.order_id, r.refund_id, r.event_id, r.currency,
                   r.state, r.attempt, r.end_to_end_id, r.by_credits,
                   r.correction_stage IS NOT NULL AS is_being_corrected, p.provider IS NOT NULL AS is_card,
                   {is_funded_sql("p")} AS is_funded, p.cancelled_at IS NOT NULL AS is_order_cancelled,
                   p.missing_minor, p.shared_minor
            FROM refunds AS r JOIN payments AS p ON p.payment_id = r.payment_id WHERE r.refund_key = :key
        """),
        {"key": refund_key},
    ).one()
    return CorrectableRefund(**refund._asdict(), parts=[CorrectablePart(**part) for part in parts])


def find_netted_minor(connection: Connection, refund: CorrectableRefund) -> int:
    """
    Return how much of a refund's open amount its buyer has kept already, by paying less for the order.

    Of an order of 100.00 with refunds of 30.00 and 10.00, the buyer has paid 65.00. The first refund must
    cover 25.00 of the shortage, which the shop has advanced.
    """
    order = read_orders(connection, [refund.payment_id])[refund.payment_id]
    if not order.borne_minor or refund.refund_key not in order.refunded_unpaid:
        return 0
    others_minor = connection.scalar(
        text(f"""
            SELECT coalesce(sum({left_of_refund_sql("r")}), 0) FROM refunds AS r
            WHERE refund_key = ANY(CAST(:keys AS uuid[])) AND {is_unsent_refund_sql("r")}
        """),
        {"keys": uuid_array(order.refunded_unpaid - {refund.refund_key})},
    )
    return max(0, order.borne_minor - int(others_minor))


@dataclass(frozen=True, slots=True)
class RefundTransfer:
    """One of the transfers of a refund that goes back to several credits."""

    return_id: UUID
    end_to_end_id: str
    state: str


def find_transfers(connection: Connection, refund: CorrectableRefund) -> list[RefundTransfer]:
    """Return the transfers of a split refund's present attempt."""
    query = select(*credit_returns.c["return_id", "end_to_end_id", "state"])
    rows = connection.execute(query.filter_by(refund_key=refund.refund_key, refund_attempt=refund.attempt))
    return [RefundTransfer(**row) for row in rows.mappings()]


def open_correction(
    connection: Connection, refund_key: UUID, corrected_minor: Mapping[SellerId, int], stage: TransferStage
) -> None:
    """Store what the buyer still gets from each seller, and where the locked refund's transfer is."""
    connection.execute(update(refunds).filter_by(refund_key=refund_key).values(correction_stage=stage.value))
    for seller_id, amount_minor in corrected_minor.items():
        part = update(refund_parts).filter_by(refund_key=refund_key, seller_id=seller_id)
        connection.execute(part.values(corrected_minor=amount_minor))


def close_correction(connection: Connection, refund_key: UUID, returned_minor: Mapping[UUID, int]) -> None:
    """Record what has returned to each hold, and end the locked refund's correction."""
    connection.execute(update(refunds).filter_by(refund_key=refund_key).values(correction_stage=None))
    for hold_id, amount_minor in returned_minor.items():
        part = update(refund_parts).filter_by(refund_key=refund_key, hold_id=hold_id)
        connection.execute(part.values(cancelled_minor=refund_parts.c.cancelled_minor + amount_minor))


def find_due(connection: Connection, refund_keys: Collection[UUID]) -> dict[UUID, UUID]:
    """Return the payment of each of these refunds whose transfer has failed under an open correction."""
    return _find_due(connection, "refund_key", refund_keys)


def find_due_of_payments(connection: Connection, payment_ids: Collection[UUID]) -> dict[UUID, UUID]:
    """Return the same as `find_due`, for all refunds of these payments."""
    return _find_due(connection, "payment_id", payment_ids)


def _find_due(connection: Connection, column: str, ids: Collection[UUID]) -> dict[UUID, UUID]:
    rows = connection.execute(
        text(f"""
            SELECT r.refund_key, r.payment_id FROM unnest(CAST(:ids AS uuid[])) AS given(id)
            CROSS JOIN LATERAL (SELECT * FROM refunds WHERE {column} = given.id {FENCE}) AS r
            WHERE {_IS_DUE} ORDER BY r.refund_key
        """),
        {"ids": uuid_array(ids)},
    )
    return {row.refund_key: row.payment_id for row in rows}


def find_overdue_payments(connection: Connection, *, grace_seconds: float, limit: int) -> list[UUID]:
    """Return the payments with a correction that has been due for longer than the grace period."""
    query = text(f"""
        SELECT DISTINCT payment_id FROM refunds AS r
        WHERE {_IS_DUE} AND touched_at < statement_timestamp() - make_interval(secs => :grace) LIMIT :limit
    """)
    return list(connection.scalars(query, {"grace": grace_seconds, "limit": limit}))


def count_proposed(connection: Connection, refund_keys: Collection[UUID]) -> int:
    """Count those of the unsent refunds that the gate holds for a proposed correction."""
    query = text(f"""
        SELECT count(*) FROM refunds AS r
        WHERE refund_key = ANY(CAST(:keys AS uuid[])) AND {is_unsent_refund_sql("r")}
          AND (SELECT reason FROM transfer_gate WHERE end_to_end_id = r.end_to_end_id LIMIT 1)
              = 'correction_proposed'
    """)
    return int(connection.execute(query, {"keys": uuid_array(refund_keys)}).scalar_one())
