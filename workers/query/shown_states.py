"""
The states of orders, withdrawals and refunds as operators see them.

They refine the states in shops' answers, which follow the holds: there, an order is `refunded` as soon as a
refund is accepted, even if the bank then rejects it.
"""

from collections.abc import Collection, Mapping, Sequence
from enum import StrEnum
from typing import Any, Final

from ledger.states import HoldState, RefundState
from ledger.waiting import OrderState
from workers.payout.sellers.freeze_store import awaits_unfreezing_sql
from workers.query.status import OrderStatus


class ShownOrder(StrEnum):
    UNPAID = "unpaid"
    RECEIVED = "received"  # about to be held
    HELD = "held"
    DISPUTED = "disputed"
    PARTLY_RELEASED = "partly_released"
    RELEASED = "released"
    REFUNDING = "refunding"
    REFUND_FAILED = "refund_failed"
    REFUNDED = "refunded"
    CHARGED_BACK = "charged_back"
    CANCELLED = "cancelled"
    REJECTED = "rejected"


def show_order(status: OrderStatus, refunds: Collection[str], *, is_charged_back: bool) -> ShownOrder:
    """Return an order's state, given its refunds' states and whether the bank reversed all of its payment."""
    if status.state in {OrderState.REJECTED, OrderState.CANCELLED}:
        return ShownOrder(status.state)
    is_returned = status.state is OrderState.REFUNDED
    is_open = status.state in {OrderState.RECEIVED, OrderState.HELD}
    ended = {RefundState.SETTLED, RefundState.REJECTED, RefundState.CANCELLED}
    ranked = {
        ShownOrder.CHARGED_BACK: is_charged_back,
        ShownOrder.REFUND_FAILED: RefundState.FAILED in refunds,
        ShownOrder.DISPUTED: any(hold.state is HoldState.FROZEN for hold in status.holds),
        ShownOrder.REFUNDING: is_returned and not ended.issuperset(refunds),
        ShownOrder.REFUNDED: is_returned and RefundState.SETTLED in refunds,
        ShownOrder.UNPAID: is_open and not status.is_funded and not status.is_backed,
    }
    # Holds that end without a settled refund were emptied by chargebacks.
    plain = ShownOrder.CHARGED_BACK if is_returned else ShownOrder(status.state)
    return next((state for state, applies in ranked.items() if applies), plain)


def show_traced_order(status: OrderStatus, states: Mapping[str, Sequence[Mapping[str, Any]]]) -> ShownOrder:
    """Return the state of an order from the rows of its history."""
    is_charged_back = any(one["charged_back_at"] for one in states["payments"])
    return show_order(status, [one["state"] for one in states["refunds"]], is_charged_back=is_charged_back)


class ShownWithdrawal(StrEnum):
    CHECKING = "checking"
    IN_REVIEW = "in_review"
    COOLING_OFF = "cooling_off"
    SELLER_FROZEN = "seller_frozen"
    ACCEPTED = "accepted"
    UNKNOWN = "unknown"
    SUBMITTED = "submitted"
    SETTLED = "settled"
    REJECTED = "rejected"
    FAILED = "failed"
    RETURNED = "returned"


# The `ShownWithdrawal` of a withdrawal `w` with its transfer `t`, if any.
SHOWN_WITHDRAWAL: Final = f"""
    CASE WHEN t.state NOT IN ('ready', 'sending') THEN t.state
         WHEN w.state <> 'pending' THEN w.state
         WHEN {awaits_unfreezing_sql("w")} THEN 'seller_frozen'
         WHEN w.pending_reason = 'cooling_off' THEN 'cooling_off'
         ELSE 'in_review' END
"""

REFUND_STATES: Final = (*RefundState, "with_provider", "partly_refunded", "charged_back")
_ADJUSTMENTS: Final = "FROM card_adjustments WHERE (payment_id, refund_key) = (r.payment_id, r.refund_key)"
# One of `REFUND_STATES`, for a refund `r`. A card refund is paid by the provider, whose reports settle it,
# unless a chargeback gives the buyer the money first. A bank refund that was retried after its order's
# payment was reversed stays stored as `waiting` when the order is cancelled, for the bank's late reports.
SHOWN_REFUND: Final = f"""
    CASE WHEN r.state = 'settled' AND EXISTS (SELECT {_ADJUSTMENTS} AND kind = 'card_refund_offset')
           THEN 'charged_back'
         WHEN r.state = 'waiting' AND r.open_minor = 0
          AND (SELECT cancelled_at FROM payments WHERE payment_id = r.payment_id) IS NOT NULL THEN 'cancelled'
         WHEN r.state NOT IN ('waiting', 'ready')
           OR (SELECT provider FROM payments WHERE payment_id = r.payment_id) IS NULL THEN r.state
         WHEN (SELECT sum(CASE kind WHEN 'card_refund_settled' THEN amount_minor
                                    WHEN 'card_refund_reopened' THEN -amount_minor END) {_ADJUSTMENTS}) > 0
           THEN 'partly_refunded'
         ELSE 'with_provider' END
"""
# The stored states behind those that `SHOWN_REFUND` derives.
STORED_REFUND_STATES: Final[Mapping[str | None, Sequence[str]]] = {
    None: tuple(RefundState),
    **{state: (state,) for state in RefundState},
    **dict.fromkeys(("with_provider", "partly_refunded"), (RefundState.WAITING, RefundState.READY)),
    "charged_back": (RefundState.SETTLED,),
    "cancelled": (RefundState.CANCELLED, RefundState.WAITING),
}
