"""
Book operators' correction of a bank refund.

The rule: everyone ends with what they would have if the refund had been requested as corrected. If the bank
gets the original transfer first, everyone ends as without the correction. The buyer never gets both.

So no money returns while that transfer can still leave. One that Holdfast has never submitted is reduced at
once. Any other must fail first, and what the buyer still gets is a new attempt, under a new id.
"""

from uuid import UUID

from sqlalchemy import Connection

from accounting.journal.debts import lock_debts
from accounting.journal.platform_balance import lock_platform_balance
from accounting.journal.postings import lock_available
from accounting.journal.unit_of_work import UnitOfWork
from infra.rabbitmq.topology import ESCROW_RELEASE
from ledger.event_ids import refund_corrected_id
from ledger.ids import refund_attempt_id
from ledger.postings import Posting, PostingKind
from ledger.states import RefundState
from schemas.outgoing import RefundFailed
from workers.escrow.clawbacks.cancelled_refunds import CancelledPart, return_part
from workers.escrow.clawbacks.decisions import CorrectedPart, decide_returns
from workers.escrow.clawbacks.part_store import (
    PartialChargebackOrder,
    find_adjustable_holds,
    lock_partial_chargebacks,
    lock_refund_parts,
)
from workers.escrow.clawbacks.sharing import Allocation, put_back
from workers.escrow.clawbacks.store import sum_clawbacks_before
from workers.escrow.holds.periods import renew_periods
from workers.escrow.holds.resume import resume_orders
from workers.escrow.holds.store import lock_holds_of_payments
from workers.messages import SettleClawbacks
from workers.payment.orders.store import mark_chargeback_unallocated
from workers.payout.refunds import correction_store
from workers.payout.refunds.correction_store import CorrectablePart, CorrectableRefund
from workers.payout.refunds.store import begin_attempt, mark_ended


def lock_refund(connection: Connection, payment_id: UUID, refund_key: UUID) -> CorrectableRefund:
    """Lock an order, its holds and its refunds, in the order of a chargeback; then read one refund."""
    lock_partial_chargebacks(connection, [payment_id])
    lock_holds_of_payments(connection, [payment_id])
    lock_refund_parts(connection, [payment_id])
    return correction_store.read_refund(connection, refund_key)


def protect_shares(work: UnitOfWork, refund: CorrectableRefund) -> None:
    """
    Give a full new period to the held shares that a locked refund's open correction returns money to.

    A buyer who expected that money had no reason to object. It is also done at the approval, so that the rest
    of a share is not released while the transfer is being cancelled.
    """
    corrected_ids = {part.hold_id for part in refund.parts if part.excess_minor}
    holds = find_adjustable_holds(work.connection, [refund.payment_id])
    renew_periods(work, [hold.hold_id for hold in holds if hold.is_open and hold.hold_id in corrected_ids])


def book_if_due(work: UnitOfWork, payment_id: UUID, refund_key: UUID) -> None:
    """Book a refund's open correction if its transfer has failed. A repeat does nothing."""
    refund = lock_refund(work.connection, payment_id, refund_key)
    if correction_store.find_due(work.connection, [refund_key]):
        book_correction(work, refund)


def book_correction(work: UnitOfWork, refund: CorrectableRefund) -> None:
    """Return what the open correction takes from a locked refund, which has failed or was never submitted."""
    order = PartialChargebackOrder(refund.payment_id, refund.missing_minor, refund.shared_minor)
    allocation = Allocation(work, [order])
    _lock_balances(allocation, refund)
    _lift_chargeback(allocation, refund, order)
    returned_minor = decide_returns(
        [CorrectedPart(part.unpaid_minor, part.excess_minor) for part in refund.parts],
        netted_minor=correction_store.find_netted_minor(work.connection, refund),
    )
    returned_to = {part.hold_id: minor for part, minor in zip(refund.parts, returned_minor, strict=True)}
    for part in refund.parts:
        if returned_to[part.hold_id]:
            _return(allocation, refund, part, returned_to[part.hold_id])
    remaining_minor = sum(part.unpaid_minor for part in refund.parts) - sum(returned_minor)
    is_charged_back = bool(refund.missing_minor or refund.shared_minor) or not refund.is_funded
    state = RefundState.WAITING if is_charged_back else RefundState.READY
    _save(allocation, refund, state if remaining_minor else RefundState.CANCELLED)
    protect_shares(work, refund)
    correction_store.close_correction(work.connection, refund.refund_key, returned_to)
    if is_charged_back:
        work.command(ESCROW_RELEASE, SettleClawbacks(payment_ids=(refund.payment_id,)))
    resume_orders(work, [refund.payment_id])
    cancelled_minor = sum(part.cancelled_minor for part in refund.parts) + sum(returned_minor)
    work.emit(
        refund_corrected_id(refund.refund_key, refund.attempt, cancelled_minor),
        refund.shop_id,
        RefundFailed(
            refund_id=refund.refund_id,
            order_id=refund.order_id,
            event_id=refund.event_id,
            reason="corrected" if remaining_minor else "cancelled",
            corrected_amount=sum(part.amount_minor for part in refund.parts) - cancelled_minor,
        ),
    )


def _lock_balances(allocation: Allocation, refund: CorrectableRefund) -> None:
    connection = allocation.work.connection
    keys = [hold.key for hold in allocation.holds.values() if hold.state == "released"]
    if keys:
        lock_platform_balance(connection, refund.shop_id, refund.currency)
        lock_debts(connection, keys)
        lock_available(connection, keys)


def _lift_chargeback(
    allocation: Allocation, refund: CorrectableRefund, order: PartialChargebackOrder
) -> None:
    """
    Undo a partial chargeback's allocation, which the wrong amount has shaped; `settle_clawbacks` repeats it.

    Of 900.00, all is refunded and 300.00 is charged back, which leaves a refund of 600.00. Corrected to 9.00,
    the hold has 891.00 again and bears the 300.00. Until then none of the order's money leaves.
    """
    lifted = [
        part
        for part in allocation.standing
        if part.refund_key == refund.refund_key or (refund.is_funded and allocation.has_not_left(part))
    ]
    put_back(allocation, lifted)
    # After a new credit, the whole allocation is reversed anyway.
    if order.missing_minor and not order.needs_reallocation:
        connection = allocation.work.connection
        deducted_minor = sum(part.amount_minor for part in allocation.standing if part not in lifted)
        allocated_minor = deducted_minor + sum_clawbacks_before(connection, refund.refund_key)
        mark_chargeback_unallocated(connection, order.payment_id, order.missing_minor - allocated_minor)


def _return(
    allocation: Allocation, refund: CorrectableRefund, part: CorrectablePart, amount_minor: int
) -> None:
    cancelled = CancelledPart(
        refund_key=refund.refund_key,
        refund_id=refund.refund_id,
        hold_id=part.hold_id,
        amount_minor=part.amount_minor,
        named_fee_minor=part.named_fee_minor,
        cancelled_before_minor=part.cancelled_minor,
        cancelled_minor=amount_minor,
    )
    returned = return_part(allocation, cancelled)
    allocation.refunds[refund.refund_key, part.hold_id].open_minor -= amount_minor
    if returned.was_clawed_back:
        posting = Posting(
            kind=PostingKind.REFUND_CORRECTED,
            cause_id=returned.cause_id,
            shop_id=refund.shop_id,
            seller_id=part.seller_id,
            currency=refund.currency,
            amount_minor=amount_minor,
        )
        allocation.work.post([posting])


def _save(allocation: Allocation, refund: CorrectableRefund, state: RefundState) -> None:
    """Write the holds and the refund. The bank's answer for a failed attempt is final, so another begins."""
    work = allocation.work
    key = refund.refund_key
    for part in refund.parts:
        allocation.refunds[key, part.hold_id].state = state.value
    allocation.changed_refunds.add(key)
    allocation.save()
    if not refund.is_unsent:
        attempt = refund.attempt + 1
        begin_attempt(work.connection, key, state, attempt, refund_attempt_id(key, attempt), now=work.now)
    if state is RefundState.CANCELLED:
        mark_ended(work.connection, key, state, reason=None, now=work.now)
