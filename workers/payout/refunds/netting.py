"""
Reverse the netting of a refund whose shortage the buyer has paid after all.

A refund that was netted against an underpayment is not sent. If the order is then charged back and paid again
with a smaller shortage or none, the difference is owed to the buyer. Only operators start a new attempt, so a
settled refund becomes `failed`, to be retried.
"""

from collections.abc import Sequence
from typing import Final

from accounting.journal.unit_of_work import UnitOfWork
from ledger.event_ids import RefundOutcome, refund_outcome_id
from ledger.ids import refund_part_id
from ledger.postings import Posting, PostingKind
from ledger.states import RefundState
from schemas.outgoing import RefundFailed
from workers.payout.refunds import store
from workers.payout.refunds.decisions import take_in_order

_REASON: Final = "order_paid_again"


def reverse_netting(work: UnitOfWork, over_netted: Sequence[store.OverNetted]) -> int:
    """
    Move the excess from the shop's fees back to the refunds of locked orders; return how many changed.

    A refund that is at the bank, or was already raised during its current attempt, is left to the overdue
    scan. Until then the excess is not payable to the shop.
    """
    changed = 0
    for order in over_netted:
        excess_minor = order.excess_minor
        for refund in store.find_netted_refunds(work.connection, order):
            reversed_minor = min(excess_minor, refund.borne_minor)
            if reversed_minor and _reopen(work, refund, reversed_minor):
                excess_minor -= reversed_minor
                changed += 1
    return changed


def _reopen(work: UnitOfWork, refund: store.NettedRefund, amount_minor: int) -> bool:
    key = refund.refund_key
    parts = store.read_parts(work.connection, [key])
    causes = [refund_part_id(key, part.hold_id, refund.attempt) for part in parts]
    if store.has_postings(work.connection, PostingKind.SHORTAGE_REPAID, causes):
        return False
    requested = store.find_refund_sellers(work.connection, key)
    shares = take_in_order(amount_minor, [requested[part.seller_id] - part.open_minor for part in parts])
    work.post(
        Posting(
            kind=PostingKind.SHORTAGE_REPAID,
            cause_id=cause,
            shop_id=refund.shop_id,
            seller_id=part.seller_id,
            currency=refund.currency,
            amount_minor=share,
        )
        for cause, part, share in zip(causes, parts, shares, strict=True)
        if share
    )
    for part, share in zip(parts, shares, strict=True):
        part.open_minor += share
    store.write_parts(work.connection, parts)
    store.reduce_borne(work.connection, key, amount_minor)
    if refund.state == RefundState.SETTLED:
        store.mark_ended(work.connection, key, RefundState.FAILED, reason=_REASON, now=work.now)
        work.emit(
            refund_outcome_id(RefundOutcome.PAID_AGAIN, key, refund.attempt),
            refund.shop_id,
            RefundFailed(
                refund_id=refund.refund_id, order_id=refund.order_id, event_id=refund.event_id, reason=_REASON
            ),
        )
    return True
