"""
The events that Holdfast publishes, one model a type. Readers ignore fields that they do not know.

`reply_only` marks an event that answers a request but reports no change. The unit of work sets `sequence`.
"""

from collections.abc import Sequence
from datetime import datetime
from enum import StrEnum
from typing import ClassVar, Literal
from uuid import UUID

from msgspec import Struct
from msgspec.json import Encoder
from pydantic import BaseModel, ConfigDict

from schemas.answers import (
    BalanceReported,
    EventsRepeated,
    OrderStatusReported,
    QuestionRejected,
    StatementReported,
    WithdrawalStatusReported,
)
from schemas.fields import Moment
from schemas.outgoing_data import OutgoingData


class HeldPart(BaseModel):
    model_config = ConfigDict(frozen=True, extra="forbid", defer_build=True)
    hold_id: str
    seller_id: str
    amount: int
    currency: str


class OrderHeld(OutgoingData):
    """The order's money is held. A delivery or a later funding can move `release_at`, with `hold.scheduled`.

    With `requires_delivery`, no hold is released before its `order.delivered`, and `release_at` assumes a
    delivery at the deadline.
    """

    TYPE: ClassVar[str] = "order.held"
    order_id: str
    event_id: str
    protection_days: int
    release_at: Moment
    funded: bool
    holds: tuple[HeldPart, ...]
    requires_delivery: bool | None = None
    asked_again_by: str | None = None
    reply_only: bool | None = None


class OrderFunded(OutgoingData):
    """The order is funded.

    `credited` is present if the bank credited a different amount, or if a payment provider has reversed only
    some of its deductions, or the shop bears or has declared as refunds only some of them.
    """

    TYPE: ClassVar[str] = "order.funded"
    order_id: str
    amount: int
    credited: int | None = None
    currency: str
    booked_at: Moment
    sequence: int | None = None


class OrderUnfunded(OutgoingData):
    """The bank reversed `amount` of the order's credit; `remaining` is still funded.

    `reason` is the bank's reason, the kind of the provider's line, or `loss_assigned` if sellers take a loss
    over from the shop.
    """

    TYPE: ClassVar[str] = "order.unfunded"
    order_id: str
    amount: int
    remaining: int
    currency: str
    booked_at: Moment
    reason: str
    sequence: int | None = None


class OrderPaymentDiffers(OutgoingData):
    """A credit with the order's reference arrived, but its `amount` differs from `expected`.

    It is sent once per credit.
    """

    TYPE: ClassVar[str] = "order.payment_differs"
    order_id: str
    amount: int
    expected: int
    currency: str


class OrderSurplusChanged(OutgoingData):
    """A card order's buyer has now paid `surplus` above its amount, by the provider's reports; it can be 0.

    It is a total, so the greatest `sequence` counts. Refund it at the provider, without `refund.requested`.
    """

    TYPE: ClassVar[str] = "order.surplus_changed"
    order_id: str
    surplus: int
    currency: str
    sequence: int | None = None


class OrderRejected(OutgoingData):
    TYPE: ClassVar[str] = "order.rejected"
    order_id: str
    event_id: str
    reason: str
    detail: str
    asked_again_by: str | None = None
    reply_only: bool | None = None


class HoldReleased(OutgoingData):
    """`amount` became withdrawable, `fee` was deducted, and `debt_paid` (if any) repaid the seller's debt.

    Together they equal the held amount, less refunds and bank reversals (`taken_back`, if any).
    """

    TYPE: ClassVar[str] = "hold.released"
    hold_id: str
    order_id: str
    seller_id: str
    amount: int
    fee: int
    debt_paid: int | None = None
    taken_back: int | None = None
    currency: str
    released_at: Moment


class _Answer(OutgoingData):
    """`event_id` is the event being answered; `asked_again_by` is a later event with the same request."""

    event_id: str
    reason: str | None = None
    detail: str | None = None
    asked_again_by: str | None = None
    reply_only: bool | None = None
    sequence: int | None = None


SellerChange = Literal[
    "enrolled",
    "destination_added",
    "destination_removed",
    "password_changed",
    "passkey_set",
    "schedule_set",
    "schedule_cancelled",
    "verification_changed",
]


class SellerAccepted(_Answer):
    """`change` is what took effect, with the `destination_id` or `schedule_id` that it concerns.

    `enrolled` sets the password, for the first time or after a reset, and adds the destination.
    `has_new_passkey` is present if the request registered a passkey: notify the seller of that.
    """

    TYPE: ClassVar[str] = "seller.accepted"
    seller_id: str
    change: SellerChange | None = None
    destination_id: str | None = None
    schedule_id: str | None = None
    has_new_passkey: bool | None = None


class SellerDebited(OutgoingData):
    """Money was clawed back from a seller, after a chargeback, by operators or for a refund (`cause`).

    `taken` is the part of `amount` deducted from the withdrawable balance; `owed` is the seller's total debt
    afterwards. The shop gave back `fee_returned` of its commission in addition; `amount` can then be 0.
    With `provider_refund`, the `chargeback` is a card refund that the shop has not declared, and sellers'
    totals count it under `refunds`.
    """

    TYPE: ClassVar[str] = "seller.debited"
    seller_id: str
    amount: int
    taken: int
    owed: int
    currency: str
    cause: Literal["chargeback", "claim", "refund"]
    order_id: str | None = None
    fee_returned: int | None = None
    provider_refund: bool | None = None


class SellerDebitReversed(OutgoingData):
    """A debit was reversed. `debt_paid` (if any) reduced the seller's debt; the rest became withdrawable.

    The shop got `fee_restored` as commission in addition; `amount` can then be 0. `provider_refund` is as
    in the `seller.debited` or `hold.reduced` that is reversed. If a refund has named a `fee`, only the sum of
    `amount` and `fee_restored` need equal the debit's.
    """

    TYPE: ClassVar[str] = "seller.debit_reversed"
    seller_id: str
    amount: int
    owed: int
    currency: str
    order_id: str | None = None
    debt_paid: int | None = None
    fee_restored: int | None = None
    provider_refund: bool | None = None


class SellerDebtPaid(OutgoingData):
    """Incoming money repaid `amount` of the seller's debt.

    `order_id` is present if it came from a release, and absent for a returned payout, repayment or credit.
    With `by_transfer`, the seller paid from a bank account, and the withdrawable balance is unchanged.
    """

    TYPE: ClassVar[str] = "seller.debt_paid"
    seller_id: str
    amount: int
    owed: int
    currency: str
    order_id: str | None = None
    by_transfer: bool | None = None


class SellerDebtIncurred(OutgoingData):
    """A payout exceeded what was withdrawable by `amount`, or the bank reversed a repayment of `amount`.

    Such a payout was imported after a restore, or paid after being declared failed; its own events report its
    full amount. A reversed repayment has `by_transfer`. `owed` is the seller's total debt from now on.
    """

    TYPE: ClassVar[str] = "seller.debt_incurred"
    seller_id: str
    amount: int
    owed: int
    currency: str
    by_transfer: bool | None = None


class SellerCredited(OutgoingData):
    """
    The seller received `amount` of what was missing when the payout of `withdrawal_id` came back.

    It becomes withdrawable; where it pays a debt first, `seller.debt_paid` follows.
    """

    TYPE: ClassVar[str] = "seller.credited"
    seller_id: str
    amount: int
    currency: str
    withdrawal_id: str


class SellerRejected(_Answer):
    TYPE: ClassVar[str] = "seller.rejected"
    seller_id: str


class SellerLinkCreated(OutgoingData):
    """The link opens the seller page until `expires_at`; `event_id` is the request."""

    TYPE: ClassVar[str] = "seller.link_created"
    link_id: str
    seller_id: str
    event_id: str
    expires_at: Moment


class SellerResetPending(OutgoingData):
    """A seller asks for a password reset, which operators can approve until `expires_at`.

    Confirm the seller's identity, and not by their login with you. Then give the operators the result.
    """

    TYPE: ClassVar[str] = "seller.reset_pending"
    seller_id: str
    event_id: str
    expires_at: Moment


class FreezeReason(StrEnum):
    """The reason for a seller's freeze, as disclosed to the shop."""

    REVIEW = "review"
    LEGAL = "legal"
    REQUEST = "request"


class SellerFrozen(OutgoingData):
    """The seller still receives money, but payouts are blocked."""

    TYPE: ClassVar[str] = "seller.frozen"
    seller_id: str
    reason: FreezeReason
    sequence: int | None = None


class SellerUnfrozen(SellerFrozen):
    TYPE: ClassVar[str] = "seller.unfrozen"


class SellerErased(OutgoingData):
    """The seller's password and destinations are removed, and their requests are rejected."""

    TYPE: ClassVar[str] = "seller.erased"
    seller_id: str
    sequence: int | None = None


class SellerPayoutProposed(OutgoingData):
    """Operators propose to pay out the balance of a closed shop's seller, after an objection period."""

    TYPE: ClassVar[str] = "seller.payout_proposed"
    seller_id: str
    amount: int
    currency: str
    not_before: Moment
    # The masked number of an account that operators registered; absent for one that the seller enrolled.
    account: str | None = None


class SellerScheduleEnded(OutgoingData):
    """The schedule has no further runs. One that is already accepted or pending continues."""

    TYPE: ClassVar[str] = "seller.schedule_ended"
    schedule_id: str
    seller_id: str
    reason: str


class ShopClosing(OutgoingData):
    """New orders are rejected with `shop_suspended`; withdrawals and everything else continue."""

    TYPE: ClassVar[str] = "shop.closing"
    shop_id: str


class ShopDepositNeeded(OutgoingData):
    """Work waits for the shop's platform balance, and a deposit of `amount` lets all of it continue.

    It is sent whenever that amount rises, and replaces earlier ones. New commission lowers the amount.
    """

    TYPE: ClassVar[str] = "shop.deposit_needed"
    shop_id: str
    amount: int
    currency: str
    sequence: int | None = None


class WithdrawalAccepted(_Answer):
    TYPE: ClassVar[str] = "withdrawal.accepted"
    withdrawal_id: str
    # Absent only where the request was too broken to read them.
    seller_id: str | None = None
    amount: int | None = None
    currency: str | None = None
    # Present for a run of a payout schedule.
    schedule_id: str | None = None


class WithdrawalPending(WithdrawalAccepted):
    """The money is reserved. The withdrawal continues at `until`, or without it after manual review."""

    TYPE: ClassVar[str] = "withdrawal.pending"
    until: Moment | None = None


class WithdrawalRejected(WithdrawalAccepted):
    TYPE: ClassVar[str] = "withdrawal.rejected"


class PayoutSubmitted(OutgoingData):
    TYPE: ClassVar[str] = "payout.submitted"
    withdrawal_id: str
    seller_id: str
    amount: int
    currency: str
    end_to_end_id: str
    reason: str | None = None
    sequence: int | None = None


class PayoutSettled(PayoutSubmitted):
    TYPE: ClassVar[str] = "payout.settled"


class PayoutFailed(PayoutSubmitted):
    """The payout was not made, and its money is available again.

    `reason` is the bank's code, or why Holdfast cancelled the payout before it left: `cancelled` (by
    operators), `destination_removed`, `name_mismatch` or `insufficient_funds` (it pays a debt).
    """

    TYPE: ClassVar[str] = "payout.failed"


class PayoutReturned(PayoutSubmitted):
    """`amount` was returned. `sent` is the amount originally paid out, present if it was larger."""

    TYPE: ClassVar[str] = "payout.returned"
    sent: int | None = None


class HoldFrozen(OutgoingData):
    """`amount` is frozen by a dispute."""

    TYPE: ClassVar[str] = "hold.frozen"
    hold_id: str
    order_id: str
    seller_id: str
    amount: int
    currency: str
    dispute_id: str | None = None
    refund_id: str | None = None


class HoldUnfrozen(HoldFrozen):
    """`amount` is no longer frozen by the dispute."""

    TYPE: ClassVar[str] = "hold.unfrozen"


class HoldRefunded(HoldFrozen):
    """`amount` was deducted for the buyer, because of `dispute_id` or `refund_id`.

    With `after_release`, nothing was held any more, and `seller.debited` reports the seller's part. With
    `by_operators`, operators have decided it. You make a card order's refund at the provider, unless the
    buyer has that money already: by a short capture, an earlier refund there, or a chargeback.
    """

    TYPE: ClassVar[str] = "hold.refunded"
    after_release: bool | None = None
    by_operators: bool | None = None


class HoldReduced(OutgoingData):
    """A chargeback took `amount` from this hold. Released money gets `seller.debited` instead.

    With `provider_refund`, it is a card refund that the shop has not declared, and sellers' totals count it
    under `refunds`.
    """

    TYPE: ClassVar[str] = "hold.reduced"
    hold_id: str
    order_id: str
    seller_id: str
    amount: int
    currency: str
    provider_refund: bool | None = None


class HoldRestored(HoldReduced):
    """One `hold.reduced` is reversed or operators take back a refund, and `amount` is held again.

    If the hold was released meanwhile, the shop gets `seller.debit_reversed` instead. `provider_refund` is as
    in the `hold.reduced`.
    """

    TYPE: ClassVar[str] = "hold.restored"


class DisputeAccepted(_Answer):
    """`change` is what happened to the dispute. For a notice's freeze, `event_id` is this event's own id.

    After a resolution, `warning` names the sellers whose money stays held until their `order.delivered`.
    With `by_operators`, operators have resolved it, and `event_id` is not one of yours.
    """

    TYPE: ClassVar[str] = "dispute.accepted"
    dispute_id: str
    order_id: str | None = None
    change: Literal["opened", "resolved"] | None = None
    warning: str | None = None
    by_operators: bool | None = None


class DisputeRejected(_Answer):
    TYPE: ClassVar[str] = "dispute.rejected"
    dispute_id: str
    order_id: str | None = None


class _RefundAnswer(_Answer):
    refund_id: str
    order_id: str | None = None


class RefundAccepted(_RefundAnswer):
    """With `by_operators`, operators have requested it, and neither `refund_id` nor `event_id` is yours."""

    TYPE: ClassVar[str] = "refund.accepted"
    by_operators: bool | None = None


class RefundRejected(_RefundAnswer):
    TYPE: ClassVar[str] = "refund.rejected"


class RefundSettled(_RefundAnswer):
    """The buyer was paid. A dispute's refund has the `dispute_id` as its `refund_id`."""

    TYPE: ClassVar[str] = "refund.settled"


class RefundFailed(_RefundAnswer):
    """The bank rejected or returned the refund with `reason`. `refund_id` is as in `refund.settled`.

    With `charged_back`, it was not sent because a chargeback had repaid the buyer; operators send any rest.
    With `order_paid_again`, the refund had been netted against an underpayment that the buyer has now paid.
    A card refund fails with `reversed_by_provider` if its provider returned the money, which is reserved
    again, and with `cancelled` if operators returned its open amount to the sellers.

    If operators have corrected a bank refund, `corrected_amount` replaces its amount, and the difference has
    returned to the sellers. With `corrected`, `refund.settled` follows; with `cancelled`, nothing is sent.
    Of several corrections, the lowest amount counts.
    """

    TYPE: ClassVar[str] = "refund.failed"
    corrected_amount: int | None = None


class LossAccepted(_Answer):
    """The assignment or withdrawal is recorded. Money that it moves has its own events, now or later."""

    TYPE: ClassVar[str] = "loss.accepted"
    loss_id: str
    order_id: str | None = None
    change: Literal["assigned", "withdrawn"] | None = None


class LossUnassigned(OutgoingData):
    """`amount` of a cart's refunds and chargebacks names no seller, so the order's money waits; it can be 0.

    It is a total, so the greatest `sequence` counts. Send the case's notice again with `shares`, or
    `loss.assigned` if the loss has no notice.
    """

    TYPE: ClassVar[str] = "loss.unassigned"
    order_id: str
    amount: int
    currency: str
    sequence: int | None = None


class LossRejected(_Answer):
    """Nothing is recorded, and the `loss_id` can be used again."""

    TYPE: ClassVar[str] = "loss.rejected"
    loss_id: str
    order_id: str | None = None


class NoticeAccepted(OutgoingData):
    """The notice is recorded. Without `order_id`, no order has its payment yet, and it waits for 30 days.

    `warning` names a part of it that is ignored or must wait, or says that a loss names no seller. Money that
    it moves has its own events.
    """

    TYPE: ClassVar[str] = "notice.accepted"
    case_id: str
    order_id: str | None = None
    event_id: str
    warning: str | None = None


class NoticeRejected(OutgoingData):
    """Nothing is recorded, and the case is as it was."""

    TYPE: ClassVar[str] = "notice.rejected"
    case_id: str
    event_id: str
    reason: str
    detail: str
    reply_only: bool | None = None


class CreditAccepted(OutgoingData):
    """The seller received `amount` from the platform balance, once for each `credit_id`.

    It becomes withdrawable; where it pays a debt first, `seller.debt_paid` follows. For a credit by
    operators, `event_id` is this event's own id. With `carried_over`, it is the seller's balance from the
    shop's previous system, and the platform balance has not paid it.
    """

    TYPE: ClassVar[str] = "credit.accepted"
    credit_id: str
    seller_id: str
    amount: int
    currency: str
    event_id: str
    carried_over: bool | None = None
    asked_again_by: str | None = None
    reply_only: bool | None = None


class CreditRejected(OutgoingData):
    """No money moved. A new event may request the same `credit_id` again."""

    TYPE: ClassVar[str] = "credit.rejected"
    credit_id: str
    event_id: str
    reason: str
    detail: str
    reply_only: bool | None = None


class HoldScheduled(OutgoingData):
    """The answer to a delivery, one per hold; or a hold's period has started for another reason.

    That is its order's funding, or a decision that gives it a new period, such as a resolution with
    `new_period`. It then answers no request, and `event_id` is its own id. So a hold can get several of these
    events; the latest `release_at` applies.
    If operators have recorded the delivery, `event_id` names no event of the shop.
    """

    TYPE: ClassVar[str] = "hold.scheduled"
    hold_id: str
    order_id: str
    seller_id: str
    release_at: Moment
    event_id: str
    asked_again_by: str | None = None
    reply_only: bool | None = None


class DeliveryRejected(OrderRejected):
    TYPE: ClassVar[str] = "delivery.rejected"


class DeliveryOverdue(OutgoingData):
    """A paid order's hold has had no `order.delivered` by its deadline, `deliver_by`.

    Its `amount` stays held until you report the delivery, or refund all of it. After a postponement, the new
    deadline gets another such event.
    """

    TYPE: ClassVar[str] = "delivery.overdue"
    hold_id: str
    order_id: str
    seller_id: str
    amount: int
    currency: str
    deliver_by: Moment


class PostponedHold(BaseModel):
    model_config = ConfigDict(frozen=True, extra="forbid", defer_build=True)
    hold_id: str
    seller_id: str
    release_at: Moment


class PostponementAccepted(OutgoingData):
    """`holds` are the named holds that still await their delivery.

    Each `release_at` assumes a delivery at the deadline. It is unchanged if that was already later.
    """

    TYPE: ClassVar[str] = "postponement.accepted"
    order_id: str
    event_id: str
    holds: tuple[PostponedHold, ...]
    sequence: int | None = None
    reply_only: bool | None = None


class PostponementRejected(OrderRejected):
    TYPE: ClassVar[str] = "postponement.rejected"


class PostponementEnded(OutgoingData):
    """Operators have ended the postponement of `holds`. Each `release_at` is a period after the deadline."""

    TYPE: ClassVar[str] = "postponement.ended"
    order_id: str
    holds: tuple[PostponedHold, ...]
    sequence: int | None = None


class OrderClosed(OutgoingData):
    """The order is cancelled, with its holds, open disputes and waiting refunds.

    `holds` are the cancelled holds, each with the amount that it still held. `expired` is true if Holdfast
    cancelled the order because it was not paid in time.
    """

    TYPE: ClassVar[str] = "order.closed"
    order_id: str
    event_id: str
    holds: tuple[HeldPart, ...] | None = None
    expired: bool | None = None
    asked_again_by: str | None = None
    reply_only: bool | None = None


class CancellationRejected(OrderRejected):
    TYPE: ClassVar[str] = "cancellation.rejected"


# Fast path for the events that every order produces: their values come from rows that were already validated,
# so no model is built. A test compares each struct with its model.


class FastHeldPart(Struct, frozen=True, gc=False):
    """The fields of `HeldPart`."""

    hold_id: UUID
    seller_id: str
    amount: int
    currency: str


class FastOrderHeld(Struct, frozen=True, gc=False, omit_defaults=True):
    """The fields of `OrderHeld`; `release_at` is in UTC."""

    order_id: str
    event_id: str
    protection_days: int
    release_at: datetime
    funded: bool
    holds: Sequence[FastHeldPart]
    requires_delivery: bool = False


class FastHoldReleased(Struct, frozen=True, gc=False, omit_defaults=True):
    """The fields of `HoldReleased`; `released_at` is in UTC."""

    hold_id: UUID
    order_id: str
    seller_id: str
    amount: int
    fee: int
    currency: str
    released_at: datetime
    debt_paid: int = 0
    taken_back: int = 0


_ENCODER = Encoder()


def encode_fast(data: FastOrderHeld | FastHoldReleased) -> str:
    """Write the JSON text that the model would dump."""
    return _ENCODER.encode(data).decode()


OUTGOING: dict[str, type[OutgoingData]] = {
    model.TYPE: model
    for model in (
        OrderHeld,
        OrderFunded,
        OrderUnfunded,
        OrderPaymentDiffers,
        OrderSurplusChanged,
        OrderRejected,
        HoldReleased,
        SellerAccepted,
        SellerRejected,
        SellerLinkCreated,
        SellerResetPending,
        SellerDebited,
        SellerDebitReversed,
        SellerDebtPaid,
        SellerDebtIncurred,
        SellerCredited,
        SellerFrozen,
        SellerUnfrozen,
        SellerErased,
        SellerPayoutProposed,
        SellerScheduleEnded,
        ShopClosing,
        ShopDepositNeeded,
        WithdrawalAccepted,
        WithdrawalPending,
        WithdrawalRejected,
        PayoutSubmitted,
        PayoutSettled,
        PayoutFailed,
        PayoutReturned,
        HoldFrozen,
        HoldUnfrozen,
        HoldRefunded,
        HoldReduced,
        HoldRestored,
        DisputeAccepted,
        DisputeRejected,
        RefundAccepted,
        RefundRejected,
        RefundSettled,
        RefundFailed,
        LossAccepted,
        LossUnassigned,
        LossRejected,
        NoticeAccepted,
        NoticeRejected,
        CreditAccepted,
        CreditRejected,
        HoldScheduled,
        DeliveryRejected,
        PostponementAccepted,
        PostponementRejected,
        PostponementEnded,
        DeliveryOverdue,
        OrderClosed,
        CancellationRejected,
        BalanceReported,
        StatementReported,
        OrderStatusReported,
        WithdrawalStatusReported,
        EventsRepeated,
        QuestionRejected,
    )
}
