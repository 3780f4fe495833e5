"""SQL for partial chargebacks and the holds and refunds that they are deducted from and restored to."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime
from uuid import UUID

from sqlalchemy import Connection, text

from accounting.facts import left_of_refund_sql
from accounting.journal.debts import CHARGEBACKS
from accounting.journal.hold_shares import (
    as_released_share,
    released_share_sql,
)
from accounting.journal.postings import SellerCurrency
from infra.postgres.bulk import insert_rows
from infra.postgres.tables import taken_parts
from ledger.ids import OrderId
from ledger.released_share import ReleasedShare
from workers.payout.refunds.store import UnsentPart


@dataclass(frozen=True, slots=True)
class PartialChargebackOrder:
    """
    A locked, confirmed order that was partly charged back or re-credited. Minor units.

    `missing_minor` is the total charged back; `shared_minor` is the amount already allocated.
    """

    payment_id: UUID
    missing_minor: int
    shared_minor: int

    @property
    def needs_reallocation(self) -> bool:
        """Whether money was re-credited, so that the whole allocation must be reversed first."""
        return self.shared_minor > self.missing_minor


@dataclass(slots=True)
class AdjustableHold:
    """A locked hold that a partial chargeback reduces, or a new credit restores; amounts in minor units."""

    hold_id: UUID
    payment_id: UUID
    key: SellerCurrency
    order_id: OrderId
    state: str
    amount_minor: int
    refunded_minor: int
    taken_back_minor: int
    fee_minor: int
    is_disputed: bool
    # Its amounts apply only once the hold is released.
    share: ReleasedShare
    clawbacks: int
    parts: int

    @property
    def is_open(self) -> bool:
        return self.state in {"held", "frozen"}

    @property
    def left_minor(self) -> int:
        return self.amount_minor - self.refunded_minor

    def count_clawback(self, total_minor: int, fee_minor: int) -> None:
        """Allow for a clawback that is about to be booked, so that the next one gets its own id and fee."""
        self.clawbacks += 1
        self.share = self.share.plus(-total_minor, -fee_minor)

    def release_late(self, amount_minor: int) -> int:
        """Add a deduction that is restored after the release to the released hold; return the fee in it."""
        unnamed_minor = self.share.commission.on(self.left_minor + amount_minor) - self.fee_minor
        fee_minor = self.share.fee_restored(amount_minor, unnamed_minor=unnamed_minor)
        self.refunded_minor -= amount_minor
        self.taken_back_minor -= amount_minor
        self.fee_minor += fee_minor
        self.share = self.share.plus(amount_minor, fee_minor)
        return fee_minor


@dataclass(frozen=True, slots=True)
class TakenPart:
    """A charged-back amount deducted from a hold or a refund; minor units."""

    part_id: UUID
    payment_id: UUID
    hold_id: UUID
    refund_key: UUID | None
    amount_minor: int
    is_provider_refund: bool


def lock_partial_chargebacks(
    connection: Connection, payment_ids: Sequence[UUID]
) -> list[PartialChargebackOrder]:
    """Lock orders in id order; return those whose chargeback is not allocated yet."""
    rows = connection.execute(
        text("""
            SELECT payment_id, missing_minor, shared_minor, funded_at FROM payments
            WHERE payment_id = ANY(CAST(:ids AS uuid[])) ORDER BY payment_id FOR UPDATE
        """),
        {"ids": list(payment_ids)},
    ).all()
    return [
        PartialChargebackOrder(row.payment_id, row.missing_minor, row.shared_minor)
        for row in rows
        if row.funded_at is not None and row.missing_minor != row.shared_minor
    ]


def lock_refund_parts(connection: Connection, payment_ids: Sequence[UUID]) -> list[UnsentPart]:
    """Lock refunds of these orders, in id order, and read each part's amount still to send."""
    connection.execute(
        text("""
            SELECT 1 FROM refunds WHERE payment_id = ANY(CAST(:ids AS uuid[]))
            ORDER BY refund_key FOR UPDATE
        """),
        {"ids": list(payment_ids)},
    )
    return [
        UnsentPart(row.refund_key, row.hold_id, row.state, row.open_minor)
        for row in connection.execute(
            text(f"""
                SELECT r.refund_key, p.hold_id, r.state, {left_of_refund_sql("p")} AS open_minor
                FROM refunds AS r JOIN refund_parts AS p ON p.refund_key = r.refund_key
                WHERE r.payment_id = ANY(CAST(:ids AS uuid[])) AND r.state <> 'rejected'
                ORDER BY r.refund_key, p.seller_id
            """),
            {"ids": list(payment_ids)},
        )
    ]


def find_adjustable_holds(connection: Connection, payment_ids: Sequence[UUID]) -> list[AdjustableHold]:
    """Read these payments' holds, ordered by seller. The caller has locked them."""
    return [
        AdjustableHold(
            hold_id=row.hold_id,
            payment_id=row.payment_id,
            key=SellerCurrency(row.shop_id, row.seller_id, row.currency),
            order_id=row.order_id,
            state=row.state,
            amount_minor=row.amount_minor,
            refunded_minor=row.refunded_minor,
            taken_back_minor=row.taken_back_minor,
            fee_minor=row.fee_minor,
            is_disputed=row.is_disputed,
            share=as_released_share(row),
            clawbacks=row.clawbacks,
            parts=row.parts,
        )
        for row in connection.execute(
            text(f"""
                SELECT h.*, {released_share_sql("h")},
                       EXISTS (SELECT FROM dispute_holds AS f
                               JOIN disputes AS d ON d.dispute_key = f.dispute_key AND d.state = 'open'
                               WHERE f.hold_id = h.hold_id) AS is_disputed,
                       (SELECT count(*) FROM claims AS c
                        WHERE c.hold_id = h.hold_id AND c.cause = 'chargeback') AS clawbacks,
                       (SELECT count(*) FROM taken_parts AS t WHERE t.hold_id = h.hold_id) AS parts
                FROM holds AS h WHERE h.payment_id = ANY(CAST(:ids AS uuid[])) ORDER BY h.seller_id
            """),
            {"ids": list(payment_ids)},
        )
    ]


def find_active_parts(connection: Connection, payment_ids: Sequence[UUID]) -> list[TakenPart]:
    return [
        TakenPart(**row._asdict())
        for row in connection.execute(
            text("""
                SELECT part_id, payment_id, hold_id, refund_key, amount_minor, is_provider_refund
                FROM taken_parts
                WHERE payment_id = ANY(CAST(:ids AS uuid[])) AND returned_at IS NULL ORDER BY part_id
            """),
            {"ids": list(payment_ids)},
        )
    ]


def find_last_reasons(connection: Connection, payment_ids: Sequence[UUID]) -> dict[UUID, str]:
    """Return the reason for each order's latest chargeback."""
    return {
        row.payment_id: f"the bank took back a part of {row.bank_reference}: {row.reason}"
        for row in connection.execute(
            text(f"""
                SELECT DISTINCT ON (d.payment_id) d.payment_id, p.bank_reference, d.reason
                FROM {CHARGEBACKS} AS d JOIN payments AS p ON p.payment_id = d.payment_id
                WHERE d.payment_id = ANY(CAST(:ids AS uuid[])) ORDER BY d.payment_id, d.received_at DESC
            """),
            {"ids": list(payment_ids)},
        )
    }


def write_parts(connection: Connection, parts: Sequence[TakenPart], *, now: datetime) -> None:
    insert_rows(
        connection,
        taken_parts,
        [
            {
                "part_id": part.part_id,
                "payment_id": part.payment_id,
                "hold_id": part.hold_id,
                "refund_key": part.refund_key,
                "amount_minor": part.amount_minor,
                "taken_at": now,
                "is_provider_refund": part.is_provider_refund,
            }
            for part in parts
        ],
    )


def mark_parts_returned(
    connection: Connection, released: Mapping[UUID, tuple[int, int] | None], *, now: datetime
) -> None:
    """
    Mark chargeback deductions as restored after a new credit.

    `released` maps each to (amount released, seller's remaining debt), or to None if nothing was released.
    """
    outcomes = [outcome or (None, None) for outcome in released.values()]
    connection.execute(
        text("""
            UPDATE taken_parts SET returned_at = :now, released_minor = given.released,
                                   owed_minor = given.owed
            FROM unnest(CAST(:ids AS uuid[]), CAST(:released AS bigint[]), CAST(:owed AS numeric[]))
                AS given(part_id, released, owed)
            WHERE taken_parts.part_id = given.part_id
        """),
        {
            "ids": list(released),
            "released": [released_minor for released_minor, _ in outcomes],
            "owed": [owed for _, owed in outcomes],
            "now": now,
        },
    )
