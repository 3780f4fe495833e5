"""Return a cancelled amount of a refund to those who bore it: its hold, or its seller and the shop."""

from dataclasses import dataclass
from typing import NamedTuple
from uuid import UUID

from accounting.journal.debts import add_advance, find_advance
from accounting.journal.unit_of_work import UnitOfWork
from ledger.commission import fee_of_portion
from ledger.ids import refund_clawback_id
from workers.escrow.clawbacks.booking import make_clawbacks, return_clawbacks
from workers.escrow.clawbacks.part_store import AdjustableHold
from workers.escrow.clawbacks.sharing import Allocation, return_to_hold
from workers.escrow.clawbacks.store import ActiveClawback, BookedClawback, Clawback, find_clawback
from workers.escrow.holds.commission_store import add_named_refund


@dataclass(frozen=True, slots=True)
class CancelledPart:
    """One hold's part of a refund, of which `cancelled_minor` is to return; minor units."""

    refund_key: UUID
    refund_id: str
    hold_id: UUID
    amount_minor: int
    named_fee_minor: int | None
    cancelled_before_minor: int
    cancelled_minor: int


class Returned(NamedTuple):
    """
    The cause of the return's postings.

    If the refund came after the release, that is its reversed clawback, and the caller must move the amount
    from `refundable` to `recovered`.
    """

    cause_id: UUID
    was_clawed_back: bool


def return_part(allocation: Allocation, part: CancelledPart) -> Returned:
    """Return the amount. The caller has locked the sellers' debts and balances, and saves the holds."""
    work = allocation.work
    claim_id = refund_clawback_id(part.refund_key, part.hold_id, part.cancelled_before_minor)
    clawback = find_clawback(work.connection, claim_id)
    hold = allocation.holds[part.hold_id]
    standing_minor = part.amount_minor - part.cancelled_before_minor
    _count_named(work, hold, part, standing_minor, sign=-1)
    if clawback is None:
        _count_named(work, hold, part, standing_minor - part.cancelled_minor, sign=1)
        return Returned(return_to_hold(allocation, hold, part.cancelled_minor), was_clawed_back=False)
    _reduce_clawback(work, hold, clawback, part)
    return Returned(claim_id, was_clawed_back=True)


def _count_named(
    work: UnitOfWork, hold: AdjustableHold, part: CancelledPart, portion_minor: int, *, sign: int
) -> None:
    """Add a portion of a part that names a fee to its hold's commission, or with `sign` -1 remove it."""
    fee = fee_of_portion(portion_minor, amount_minor=part.amount_minor, named_fee_minor=part.named_fee_minor)
    if fee is not None:
        hold.share = hold.share.with_refund(sign * portion_minor, sign * fee)
        add_named_refund(work.connection, hold.hold_id, sign * portion_minor, sign * fee)


def _reduce_clawback(
    work: UnitOfWork, hold: AdjustableHold, clawback: BookedClawback, part: CancelledPart
) -> None:
    """Reverse the clawback of a refund after the release, and book another for what is not cancelled."""
    whole = ActiveClawback(
        claim_id=clawback.claim_id,
        hold_id=clawback.hold_id,
        key=clawback.key,
        amount_minor=clawback.amount_minor,
        fee_minor=clawback.fee_minor,
        order_id=clawback.order_id,
    ).divided_for(hold.share)
    advanced_minor = find_advance(work.connection, clawback.key)
    return_clawbacks(work, [whole])
    work.book_postings()
    stays_minor = whole.total_minor - part.cancelled_minor
    if not stays_minor:
        return
    _count_named(work, hold, part, stays_minor, sign=1)
    fee = hold.share.plus(whole.total_minor, whole.fee_minor).fee_in(stays_minor)
    cancelled_total_minor = part.cancelled_before_minor + part.cancelled_minor
    rest = Clawback(
        claim_id=refund_clawback_id(part.refund_key, part.hold_id, cancelled_total_minor),
        shop_id=clawback.shop_id,
        seller_id=clawback.seller_id,
        currency=clawback.currency,
        amount_minor=stays_minor - fee,
        cause="refund",
        reason=f"the rest of refund {part.refund_id} after the release",
        hold_id=clawback.hold_id,
        order_id=clawback.order_id,
        fee_minor=fee,
    )
    make_clawbacks(work, [rest])
    # The reversal has counted the advance as repaid, although the debt for the rest is still the shop's risk.
    add_advance(work.connection, clawback.key, advanced_minor - find_advance(work.connection, clawback.key))
