"""
SQL for operators' refunds and resolutions that a restore has lost, and that no replay can repeat.

The broker's checkpoints list them, so they are known before the replay begins. Until operators repeat one,
or end the data loss, its money is neither released nor refunded again, and the shop cannot decide anew.

So with a lost correction of a refund. The replay brings that refund back with its wrong amount, and the gate
holds it until the repeat, or for a day beyond the end of the data loss.
"""

from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass
from enum import Enum, auto
from typing import Final, Literal
from uuid import UUID

import msgspec
from sqlalchemy import Connection, select, text

from infra.postgres.tables import disputes, holds, payments, refund_parts, refunds
from ledger.ids import OrderId, SellerId, ShopId
from ledger.states import DisputeState, HoldState, RefundState
from workers.business_keys import OrderKey

Origin = Literal["refund", "dispute"]
# The names under which checkpoints list a correction, and an open proposal of one.
CORRECTED: Final = "refund_corrected"
CORRECTION_PROPOSED: Final = "correction_proposed"


@dataclass(frozen=True, slots=True)
class DecidedPart:
    seller_id: SellerId
    amount_minor: int
    fee_minor: int | None = None


@dataclass(frozen=True, slots=True)
class OperatorDecision:
    """A refund, or a dispute's resolution, by operators. `subject_id` is the refund's or the dispute's id."""

    shop_id: ShopId
    order_id: OrderId
    origin: Origin
    subject_id: str
    currency: str
    parts: tuple[DecidedPart, ...]
    # A resolution has asked for a full new period.
    new_period: bool = False

    @property
    def order(self) -> OrderKey:
        return self.shop_id, self.order_id

    @property
    def amounts_minor(self) -> dict[SellerId, int]:
        return {part.seller_id: part.amount_minor for part in self.parts}

    @property
    def fees_minor(self) -> dict[SellerId, int]:
        return {part.seller_id: part.fee_minor for part in self.parts if part.fee_minor is not None}


@dataclass(frozen=True, slots=True)
class RefundCorrection:
    """`parts` are what the buyer still gets. `stage` is the gate's, for the transfer of `attempt`."""

    refund_key: UUID
    shop_id: ShopId
    order_id: OrderId
    origin: Origin
    refund_id: str
    currency: str
    parts: tuple[DecidedPart, ...]
    attempt: int
    stage: str

    @property
    def amounts_minor(self) -> dict[SellerId, int]:
        return {part.seller_id: part.amount_minor for part in self.parts}


def list_parts(
    amounts_minor: Mapping[SellerId, int], fees_minor: Mapping[SellerId, int]
) -> tuple[DecidedPart, ...]:
    """Return a decision's parts ordered by seller, so that equal decisions compare equal."""
    return tuple(
        DecidedPart(seller_id, amount_minor, fees_minor.get(seller_id))
        for seller_id, amount_minor in sorted(amounts_minor.items())
    )


class Standing(Enum):
    """What this database has of a lost decision."""

    REPEATED = auto()
    # Operators can repeat it, once its order and dispute are back.
    MISSING = auto()
    # Its money has left the hold, or its id stands for something else.
    OVERTAKEN = auto()


_LISTED: Final = text("""
    SELECT action -> 'decision' FROM forgotten, jsonb_array_elements(actions) AS action
    WHERE state <> 'ended' AND jsonb_typeof(action -> 'decision') = 'object'
    ORDER BY CAST(action ->> 'at' AS timestamptz)
""")


def find_lost_decisions(connection: Connection) -> dict[OperatorDecision, Standing]:
    """Return the decisions of the data losses that have not ended, oldest first."""
    listed = [msgspec.convert(stored, OperatorDecision) for stored in connection.scalars(_LISTED)]
    return {decision: _find_standing(connection, decision) for decision in listed}


def find_missing_decisions(connection: Connection) -> list[OperatorDecision]:
    """Return the lost decisions that operators have yet to repeat."""
    lost = find_lost_decisions(connection)
    return [decision for decision, standing in lost.items() if standing is Standing.MISSING]


def find_withheld_orders(connection: Connection) -> set[OrderKey]:
    """Return the orders whose money is not released, because a lost decision has refunded or renewed it."""
    refunded = {decision.order for decision in find_missing_decisions(connection) if decision.parts}
    return refunded | {(lost.shop_id, lost.order_id) for lost in find_missing_corrections(connection)}


def sum_lost_refunds(connection: Connection, order: OrderKey) -> Counter[SellerId]:
    """Return what the order's missing decisions have refunded, in minor units by seller."""
    refunded_minor = Counter[SellerId]()
    for decision in find_missing_decisions(connection):
        if decision.order == order:
            refunded_minor.update(decision.amounts_minor)
    return refunded_minor


def _find_standing(connection: Connection, decision: OperatorDecision) -> Standing:
    of_shop = {"shop_id": decision.shop_id}
    refund = connection.execute(
        select(*refunds.c["refund_key", "order_id", "state"]).filter_by(
            **of_shop, origin=decision.origin, refund_id=decision.subject_id
        )
    ).one_or_none()
    if refund is not None:
        parts = select(*refund_parts.c["seller_id", "amount_minor"]).filter_by(refund_key=refund.refund_key)
        booked_minor = {part.seller_id: part.amount_minor for part in connection.execute(parts)}
        is_same = refund.order_id == decision.order_id and booked_minor == decision.amounts_minor
        return Standing.REPEATED if is_same and refund.state != RefundState.REJECTED else Standing.OVERTAKEN
    if decision.origin == "dispute":
        state = connection.scalar(
            select(disputes.c.state).filter_by(**of_shop, dispute_id=decision.subject_id)
        )
        if state not in {None, DisputeState.OPEN}:
            return Standing.OVERTAKEN if decision.parts else Standing.REPEATED
    return Standing.OVERTAKEN if _is_money_gone(connection, decision) else Standing.MISSING


def _is_money_gone(connection: Connection, decision: OperatorDecision) -> bool:
    query = (
        select(holds)
        .join_from(payments, holds, holds.c.payment_id == payments.c.payment_id)
        .where(payments.c.shop_id == decision.shop_id, payments.c.order_id == decision.order_id)
    )
    for hold in connection.execute(query):
        # A refund takes over what a card's chargeback has deducted.
        left_minor = hold.amount_minor - hold.refunded_minor + hold.taken_back_minor
        is_released = hold.state == HoldState.RELEASED and hold.refund_days is None
        if is_released or hold.state == HoldState.CANCELLED:
            left_minor = 0
        if decision.amounts_minor.get(hold.seller_id, 0) > left_minor:
            return True
    return False


_LISTED_CORRECTIONS: Final = text(f"""
    SELECT action -> 'correction' FROM forgotten, jsonb_array_elements(actions) AS action
    WHERE state <> 'ended' AND action ->> 'action' = '{CORRECTED}'
      AND jsonb_typeof(action -> 'correction') = 'object'
    ORDER BY CAST(action ->> 'at' AS timestamptz)
""")


def find_lost_corrections(connection: Connection) -> dict[RefundCorrection, Standing]:
    """Return the corrections of the data losses that have not ended, oldest first."""
    listed = [msgspec.convert(stored, RefundCorrection) for stored in connection.scalars(_LISTED_CORRECTIONS)]
    return {correction: _find_correction_standing(connection, correction) for correction in listed}


def find_missing_corrections(connection: Connection) -> list[RefundCorrection]:
    """Return the lost corrections that operators have yet to repeat."""
    lost = find_lost_corrections(connection)
    return [correction for correction, standing in lost.items() if standing is Standing.MISSING]


def _find_correction_standing(connection: Connection, correction: RefundCorrection) -> Standing:
    state = connection.scalar(select(refunds.c.state).filter_by(refund_key=correction.refund_key))
    # A refund that the replay has rejected takes nothing, but the buyer may lack what the correction left.
    if state == RefundState.REJECTED:
        return Standing.OVERTAKEN
    query = select(*refund_parts.c["seller_id", "corrected_minor"]).filter_by(
        refund_key=correction.refund_key
    )
    parts = connection.execute(query).all()
    kept_minor = correction.amounts_minor
    # A later correction can only have lowered the amounts.
    is_repeated = bool(parts) and all(
        part.corrected_minor is not None and part.corrected_minor <= kept_minor.get(part.seller_id, 0)
        for part in parts
    )
    if is_repeated:
        return Standing.REPEATED
    return Standing.OVERTAKEN if state == RefundState.SETTLED else Standing.MISSING
