"""
The events that Holdfast publishes, one model a type. Readers ignore fields that they do not know.

The unit of work sets `sequence`.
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
from schemas.shared_fields import (
    AnsweredEventId,
    AskedAgainBy,
    CaseId,
    CreditId,
    Currency,
    DestinationId,
    DisputeId,
    EndToEndId,
    Funded,
    HoldId,
    LossId,
    OrderId,
    Owed,
    ProviderRefund,
    RefundId,
    RejectionDetail,
    RejectionReason,
    ReleaseAt,
    ReplyOnly,
    ScheduleId,
    SellerId,
    SequenceNumber,
    ShopId,
    WithdrawalId,
)


class HeldPart(BaseModel):
    model_config = ConfigDict(frozen=True, extra="forbid", defer_build=True)
    hold_id: HoldId
    seller_id: SellerId
    amount: int
    """What the hold holds, before commission."""
    currency: Currency


class OrderHeld(OutgoingData):
    """The order's money is held. A delivery or a funding can move `release_at`, with `hold.scheduled`."""

    TYPE: ClassVar[str] = "order.held"
    order_id: OrderId
    event_id: AnsweredEventId
    protection_days: int
    """The length of the protection period."""
    release_at: ReleaseAt
    funded: Funded
    holds: tuple[HeldPart, ...]
    """One hold for each seller."""
    requires_delivery: bool | None = None
    """
    True if no hold is released before its `order.delivered`. `release_at` then assumes a delivery at the
    deadline.
    """
    asked_again_by: AskedAgainBy | None = None
    reply_only: ReplyOnly | None = None


class OrderFunded(OutgoingData):
    """The order is funded."""

    TYPE: ClassVar[str] = "order.funded"
    order_id: OrderId
    amount: int
    """The order's amount."""
    credited: int | None = None
    """
    Present if the bank credited a different amount, or if a provider has reversed only some of its
    deductions, or the shop bears or has declared as refunds only some of them.
    """
    currency: Currency
    booked_at: Moment
    """When the money was booked."""
    sequence: SequenceNumber | None = None


class OrderUnfunded(OutgoingData):
    """Some or all of the order's funding was reversed."""

    TYPE: ClassVar[str] = "order.unfunded"
    order_id: OrderId
    amount: int
    """What was reversed."""
    remaining: int
    """What is still funded."""
    currency: Currency
    booked_at: Moment
    """When the reversal was booked."""
    reason: str
    """
    The bank's reason, the kind of the provider's report row, `match_undone` if operators have undone the
    credit's match, or `loss_assigned` if sellers take a loss over from the shop.
    """
    sequence: SequenceNumber | None = None


class OrderPaymentDiffers(OutgoingData):
    """A credit with the order's reference has another amount. This is sent once per credit."""

    TYPE: ClassVar[str] = "order.payment_differs"
    order_id: OrderId
    amount: int
    """The credit's amount."""
    expected: int
    """The amount that was expected."""
    currency: Currency


class OrderSurplusChanged(OutgoingData):
    """
    By the provider's reports, a card order's buyer has paid more than its amount.

    Refund that at the provider, without `refund.requested`.
    """

    TYPE: ClassVar[str] = "order.surplus_changed"
    order_id: OrderId
    surplus: int
    """The total above the order's amount, which can be 0. The greatest `sequence` counts."""
    currency: Currency
    sequence: SequenceNumber | None = None


class OrderRejected(OutgoingData):
    TYPE: ClassVar[str] = "order.rejected"
    order_id: OrderId
    event_id: AnsweredEventId
    reason: RejectionReason
    detail: RejectionDetail
    asked_again_by: AskedAgainBy | None = None
    reply_only: ReplyOnly | None = None


class HoldReleased(OutgoingData):
    """
    A hold's money is the seller's.

    `amount`, `fee` and `debt_paid` add up to the held amount, less refunds and `taken_back`.
    """

    TYPE: ClassVar[str] = "hold.released"
    hold_id: HoldId
    order_id: OrderId
    seller_id: SellerId
    amount: int
    """What became withdrawable."""
    fee: int
    """The shop's commission."""
    debt_paid: int | None = None
    """What repaid the seller's debt."""
    taken_back: int | None = None
    """What chargebacks took from the hold before its release."""
    currency: Currency
    released_at: Moment
    """When the hold was released."""


class _Answer(OutgoingData):
    """The answer to a request."""

    event_id: AnsweredEventId
    reason: RejectionReason | None = None
    detail: RejectionDetail | None = None
    asked_again_by: AskedAgainBy | None = None
    reply_only: ReplyOnly | None = None
    sequence: SequenceNumber | None = None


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
    """A seller's request has taken effect."""

    TYPE: ClassVar[str] = "seller.accepted"
    seller_id: SellerId
    change: SellerChange | None = None
    """
    What took effect. `enrolled` sets the password, for the first time or after a reset, and adds the
    destination.
    """
    destination_id: DestinationId | None = None
    schedule_id: ScheduleId | None = None
    has_new_passkey: bool | None = None
    """True if the request registered a passkey. Notify the seller of that."""


class SellerDebited(OutgoingData):
    """Money was clawed back from a seller."""

    TYPE: ClassVar[str] = "seller.debited"
    seller_id: SellerId
    amount: int
    """What the seller bears. It can be 0 beside `fee_returned`."""
    taken: int
    """The part of `amount` that came from the withdrawable balance. The rest is debt."""
    owed: Owed
    currency: Currency
    cause: Literal["chargeback", "claim", "refund"]
    """A chargeback, an operators' clawback (`claim`), or a refund after the release."""
    order_id: OrderId | None = None
    fee_returned: int | None = None
    """The commission that the shop gave back, in addition to `amount`."""
    provider_refund: ProviderRefund | None = None


class SellerDebitReversed(OutgoingData):
    """
    A debit of a seller, or a `hold.reduced`, was reversed.

    If a refund has named a `fee`, only the sum of `amount` and `fee_restored` need equal the debit's.
    """

    TYPE: ClassVar[str] = "seller.debit_reversed"
    seller_id: SellerId
    amount: int
    """What the seller gets back. It can be 0 beside `fee_restored`."""
    owed: Owed
    currency: Currency
    order_id: OrderId | None = None
    debt_paid: int | None = None
    """The part of `amount` that reduced the seller's debt. The rest became withdrawable."""
    fee_restored: int | None = None
    """The commission that the shop got back, in addition to `amount`."""
    provider_refund: ProviderRefund | None = None


class SellerDebtPaid(OutgoingData):
    """Incoming money repaid some of the seller's debt."""

    TYPE: ClassVar[str] = "seller.debt_paid"
    seller_id: SellerId
    amount: int
    """What was repaid."""
    owed: Owed
    currency: Currency
    order_id: str | None = None
    """The order, if the money came from a release. Absent for a returned payout, repayment or credit."""
    by_transfer: bool | None = None
    """True if the seller paid from a bank account, so the withdrawable balance is unchanged."""


class SellerDebtIncurred(OutgoingData):
    """
    A payout exceeded what was withdrawable, or the bank reversed a seller's repayment.

    Such a payout was imported after a restore, or paid after being declared failed. Its own events report its
    full amount.
    """

    TYPE: ClassVar[str] = "seller.debt_incurred"
    seller_id: SellerId
    amount: int
    """The new debt."""
    owed: Owed
    currency: Currency
    by_transfer: bool | None = None
    """True for a reversed repayment."""


class SellerCredited(OutgoingData):
    """
    The seller received some of what was missing when a payout came back.

    It becomes withdrawable; where it pays a debt first, `seller.debt_paid` follows.
    """

    TYPE: ClassVar[str] = "seller.credited"
    seller_id: SellerId
    amount: int
    """What the seller received."""
    currency: Currency
    withdrawal_id: WithdrawalId


class SellerRejected(_Answer):
    TYPE: ClassVar[str] = "seller.rejected"
    seller_id: SellerId


class SellerLinkCreated(OutgoingData):
    """The link opens the seller page."""

    TYPE: ClassVar[str] = "seller.link_created"
    link_id: str
    """The request's `link_id`."""
    seller_id: SellerId
    event_id: AnsweredEventId
    expires_at: Moment
    """When the link stops working."""


class SellerResetPending(OutgoingData):
    """
    A seller asks for a password reset, which operators must approve.

    Confirm the seller's identity, and not by their login with you. Then give the operators the result.
    """

    TYPE: ClassVar[str] = "seller.reset_pending"
    seller_id: SellerId
    event_id: AnsweredEventId
    expires_at: Moment
    """Until when operators can approve the request."""


class FreezeReason(StrEnum):
    """The reason for a seller's freeze, as disclosed to the shop."""

    REVIEW = "review"
    LEGAL = "legal"
    REQUEST = "request"


class SellerFrozen(OutgoingData):
    """The seller still receives money, but payouts are blocked."""

    TYPE: ClassVar[str] = "seller.frozen"
    seller_id: SellerId
    reason: FreezeReason
    """The reason for the freeze."""
    sequence: SequenceNumber | None = None


class SellerUnfrozen(SellerFrozen):
    TYPE: ClassVar[str] = "seller.unfrozen"


class SellerErased(OutgoingData):
    """The seller's password and destinations are removed, and their requests are rejected."""

    TYPE: ClassVar[str] = "seller.erased"
    seller_id: SellerId
    sequence: SequenceNumber | None = None


class SellerPayoutProposed(OutgoingData):
    """Operators propose to pay out the balance of a closed shop's seller, after an objection period."""

    TYPE: ClassVar[str] = "seller.payout_proposed"
    seller_id: SellerId
    amount: int
    """The amount to pay out."""
    currency: Currency
    not_before: Moment
    """The end of the objection period."""
    account: str | None = None
    """The masked number of an account that operators registered. Absent for one that the seller enrolled."""


class SellerScheduleEnded(OutgoingData):
    """The schedule has no further runs. One that is already accepted or pending continues."""

    TYPE: ClassVar[str] = "seller.schedule_ended"
    schedule_id: ScheduleId
    seller_id: SellerId
    reason: str
    """
    `cancelled`, `replaced`, `password_changed`, `destination_removed`, `destination_closed`, `payout_failed`,
    `payout_rejected` or `seller_erased`.
    """


class ShopClosing(OutgoingData):
    """New orders are rejected with `shop_suspended`; withdrawals and everything else continue."""

    TYPE: ClassVar[str] = "shop.closing"
    shop_id: ShopId


class ShopDepositNeeded(OutgoingData):
    """
    Work waits for the shop's platform balance.

    This is sent whenever `amount` rises, and replaces earlier ones.
    """

    TYPE: ClassVar[str] = "shop.deposit_needed"
    shop_id: ShopId
    amount: int
    """The deposit that lets all of that work continue. New commission lowers it."""
    currency: Currency
    sequence: SequenceNumber | None = None


class WithdrawalAccepted(_Answer):
    """The money is reserved for the payout. `payout.*` events follow."""

    TYPE: ClassVar[str] = "withdrawal.accepted"
    withdrawal_id: WithdrawalId
    seller_id: SellerId | None = None
    amount: int | None = None
    """The requested amount. Absent if the request was unreadable, like `seller_id` and `currency`."""
    currency: Currency | None = None
    schedule_id: ScheduleId | None = None
    """Present for a scheduled payout."""


class WithdrawalPending(WithdrawalAccepted):
    """The money is reserved, and the withdrawal waits."""

    TYPE: ClassVar[str] = "withdrawal.pending"
    until: Moment | None = None
    """When it continues automatically. Absent if it needs manual review."""


class WithdrawalRejected(WithdrawalAccepted):
    TYPE: ClassVar[str] = "withdrawal.rejected"


class PayoutSubmitted(OutgoingData):
    """The bank connector has accepted the transfer."""

    TYPE: ClassVar[str] = "payout.submitted"
    withdrawal_id: WithdrawalId
    seller_id: SellerId
    amount: int
    """The payout's amount, or in `payout.returned` what came back."""
    currency: Currency
    end_to_end_id: EndToEndId
    reason: str | None = None
    """The code for a failure or return, usually the bank's."""
    sequence: SequenceNumber | None = None


class PayoutSettled(PayoutSubmitted):
    """The bank has paid the seller."""

    TYPE: ClassVar[str] = "payout.settled"


class PayoutFailed(PayoutSubmitted):
    """
    The payout was not made, and its money is available again.

    If Holdfast cancelled it before it left, `reason` is `cancelled` (by operators), `destination_removed`,
    `name_mismatch` or `insufficient_funds` (it pays a debt).
    """

    TYPE: ClassVar[str] = "payout.failed"


class PayoutReturned(PayoutSubmitted):
    """The payout has come back, and its money is the seller's again."""

    TYPE: ClassVar[str] = "payout.returned"
    sent: int | None = None
    """The amount that was paid out, if that was larger."""


class HoldFrozen(OutgoingData):
    """A dispute has frozen a hold."""

    TYPE: ClassVar[str] = "hold.frozen"
    hold_id: HoldId
    order_id: OrderId
    seller_id: SellerId
    amount: int
    """What is left of the hold, or in `hold.refunded` the refunded part."""
    currency: Currency
    dispute_id: DisputeId | None = None
    refund_id: RefundId | None = None


class HoldUnfrozen(HoldFrozen):
    """The dispute no longer freezes the hold."""

    TYPE: ClassVar[str] = "hold.unfrozen"


class HoldRefunded(HoldFrozen):
    """
    Money was deducted for the buyer, because of `dispute_id` or `refund_id`.

    You make a card order's refund at the provider, unless the buyer has that money already: by a short
    capture, an earlier refund there, or a chargeback.
    """

    TYPE: ClassVar[str] = "hold.refunded"
    after_release: bool | None = None
    """True if nothing was held any more. `seller.debited` then reports the seller's part."""
    by_operators: bool | None = None
    """True if operators have decided it."""


class HoldReduced(OutgoingData):
    """A chargeback took money from this hold. Released money gets `seller.debited` instead."""

    TYPE: ClassVar[str] = "hold.reduced"
    hold_id: HoldId
    order_id: OrderId
    seller_id: SellerId
    amount: int
    """By how much the hold changes."""
    currency: Currency
    provider_refund: ProviderRefund | None = None


class HoldRestored(HoldReduced):
    """
    One `hold.reduced` is reversed or operators take back a refund, and `amount` is held again.

    If the hold was released meanwhile, the shop gets `seller.debit_reversed` instead.
    """

    TYPE: ClassVar[str] = "hold.restored"


class DisputeAccepted(_Answer):
    """A dispute is opened or resolved. For a notice's freeze, `event_id` is this event's own id."""

    TYPE: ClassVar[str] = "dispute.accepted"
    dispute_id: DisputeId
    order_id: OrderId | None = None
    change: Literal["opened", "resolved"] | None = None
    """What happened to the dispute."""
    warning: str | None = None
    """After a resolution, names the sellers whose money stays held until their `order.delivered`."""
    by_operators: bool | None = None
    """True if operators have resolved it. `event_id` is then not one of yours."""


class DisputeRejected(_Answer):
    TYPE: ClassVar[str] = "dispute.rejected"
    dispute_id: DisputeId
    order_id: OrderId | None = None


class _RefundAnswer(_Answer):
    refund_id: RefundId
    order_id: OrderId | None = None


class RefundAccepted(_RefundAnswer):
    """The refund is booked. `refund.settled` or `refund.failed` reports its outcome."""

    TYPE: ClassVar[str] = "refund.accepted"
    by_operators: bool | None = None
    """True if operators have requested it. Neither `refund_id` nor `event_id` is then yours."""


class RefundRejected(_RefundAnswer):
    TYPE: ClassVar[str] = "refund.rejected"


class RefundSettled(_RefundAnswer):
    """The buyer was paid. A dispute's refund has the `dispute_id` as its `refund_id`."""

    TYPE: ClassVar[str] = "refund.settled"


class RefundFailed(_RefundAnswer):
    """
    The bank rejected or returned the refund with `reason`. `refund_id` is as in `refund.settled`.

    With `charged_back`, it was not sent because a chargeback had repaid the buyer; operators send any rest.
    With `order_paid_again`, the refund had been netted against an underpayment that the buyer has now paid. A
    card refund fails with `reversed_by_provider` if its provider returned the money, which is reserved again,
    and with `cancelled` if operators returned its open amount to the sellers.
    """

    TYPE: ClassVar[str] = "refund.failed"
    corrected_amount: int | None = None
    """
    The new amount of a bank refund that operators have corrected. The difference has returned to the sellers.
    With the reason `corrected`, `refund.settled` follows; with `cancelled`, nothing is sent. Of several
    corrections, the lowest amount counts.
    """


class LossAccepted(_Answer):
    """The assignment or withdrawal is recorded. Money that it moves has its own events, now or later."""

    TYPE: ClassVar[str] = "loss.accepted"
    loss_id: LossId
    order_id: OrderId | None = None
    change: Literal["assigned", "withdrawn"] | None = None
    """Which request is recorded."""


class LossUnassigned(OutgoingData):
    """
    Some of a cart's refunds and chargebacks name no seller, so the order's money waits.

    Send the notice again with `shares`, or `loss.assigned` if the loss has no notice.
    """

    TYPE: ClassVar[str] = "loss.unassigned"
    order_id: OrderId
    amount: int
    """The total that names no seller, which can be 0. The greatest `sequence` counts."""
    currency: Currency
    sequence: SequenceNumber | None = None


class LossRejected(_Answer):
    """Nothing is recorded, and the `loss_id` can be used again."""

    TYPE: ClassVar[str] = "loss.rejected"
    loss_id: LossId
    order_id: OrderId | None = None


class NoticeAccepted(OutgoingData):
    """The notice is recorded. Money that it moves has its own events."""

    TYPE: ClassVar[str] = "notice.accepted"
    case_id: CaseId
    order_id: str | None = None
    """Absent if no order has the payment yet. The notice then waits for 30 days."""
    event_id: AnsweredEventId
    warning: str | None = None
    """Names a part of the notice that is ignored or must wait, or says that a loss names no seller."""


class NoticeRejected(OutgoingData):
    """Nothing is recorded, and the case is as it was."""

    TYPE: ClassVar[str] = "notice.rejected"
    case_id: CaseId
    event_id: AnsweredEventId
    reason: RejectionReason
    detail: RejectionDetail
    reply_only: ReplyOnly | None = None


class CreditAccepted(OutgoingData):
    """
    The seller received money from the platform balance, once for each `credit_id`.

    It becomes withdrawable; where it pays a debt first, `seller.debt_paid` follows. For a credit by
    operators, `event_id` is this event's own id.
    """

    TYPE: ClassVar[str] = "credit.accepted"
    credit_id: CreditId
    seller_id: SellerId
    amount: int
    """What the seller received."""
    currency: Currency
    event_id: AnsweredEventId
    carried_over: bool | None = None
    """True for a balance from the shop's previous system, which the platform balance has not paid."""
    asked_again_by: AskedAgainBy | None = None
    reply_only: ReplyOnly | None = None


class CreditRejected(OutgoingData):
    """No money moved. A new event may request the same `credit_id` again."""

    TYPE: ClassVar[str] = "credit.rejected"
    credit_id: CreditId
    event_id: AnsweredEventId
    reason: RejectionReason
    detail: RejectionDetail
    reply_only: ReplyOnly | None = None


class HoldScheduled(OutgoingData):
    """The answer to a delivery, one per hold; or a hold's period has started for another reason.

    That is its order's funding, or a decision that gives it a new period, such as a resolution with
    `new_period`. It then answers no request, and `event_id` is its own id. So a hold can get several of these
    events; the latest `release_at` applies.
    If operators have recorded the delivery, `event_id` names no event of the shop.
    """

    TYPE: ClassVar[str] = "hold.scheduled"
    hold_id: HoldId
    order_id: OrderId
    seller_id: SellerId
    release_at: ReleaseAt
    event_id: AnsweredEventId
    asked_again_by: AskedAgainBy | None = None
    reply_only: ReplyOnly | None = None


class DeliveryRejected(OrderRejected):
    TYPE: ClassVar[str] = "delivery.rejected"


class DeliveryOverdue(OutgoingData):
    """
    A paid order's hold has had no `order.delivered` by its deadline.

    After a postponement, the new deadline gets another such event.
    """

    TYPE: ClassVar[str] = "delivery.overdue"
    hold_id: HoldId
    order_id: OrderId
    seller_id: SellerId
    amount: int
    """What stays held until you report the delivery, or refund all of it."""
    currency: Currency
    deliver_by: Moment
    """The deadline that was missed."""


class PostponedHold(BaseModel):
    model_config = ConfigDict(frozen=True, extra="forbid", defer_build=True)
    hold_id: HoldId
    seller_id: SellerId
    release_at: ReleaseAt


class PostponementAccepted(OutgoingData):
    """
    The delivery is postponed.

    Each `release_at` assumes a delivery at the deadline. It is unchanged if that was already later.
    """

    TYPE: ClassVar[str] = "postponement.accepted"
    order_id: OrderId
    event_id: AnsweredEventId
    holds: tuple[PostponedHold, ...]
    """The named holds that still await their delivery."""
    sequence: SequenceNumber | None = None
    reply_only: ReplyOnly | None = None


class PostponementRejected(OrderRejected):
    TYPE: ClassVar[str] = "postponement.rejected"


class PostponementEnded(OutgoingData):
    """Operators have ended a postponement. Each `release_at` is a period after the deadline."""

    TYPE: ClassVar[str] = "postponement.ended"
    order_id: OrderId
    holds: tuple[PostponedHold, ...]
    """The holds that were postponed."""
    sequence: SequenceNumber | None = None


class OrderClosed(OutgoingData):
    """The order is cancelled, with its holds, open disputes and waiting refunds."""

    TYPE: ClassVar[str] = "order.closed"
    order_id: OrderId
    event_id: AnsweredEventId
    holds: tuple[HeldPart, ...] | None = None
    """The cancelled holds, each with the amount that it still held."""
    expired: bool | None = None
    """
    True if Holdfast cancelled the order because it was not paid in time. `event_id` is then not one of yours.
    """
    asked_again_by: AskedAgainBy | None = None
    reply_only: ReplyOnly | None = None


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
