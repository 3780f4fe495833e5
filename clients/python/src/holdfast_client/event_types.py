# Made by `make contract` from the JSON Schemas. Change schemas/, not this file.
# ruff: noqa: E501
# fmt: off
"""
The `data` of each event that Holdfast sends. Amounts are in minor units, and times are RFC 3339 text.

Annotate an event as `AnyEvent`, and a type checker knows `event.data` after a test of `event.type`.
Nothing is validated at run time, so the types, fields and values of a later release arrive too.
"""

from typing import Literal, NotRequired, TypedDict

from holdfast_client.events import TypedEvent


class Position(TypedDict):
    link: int
    hash: str


class ReportedBalance(TypedDict):
    seller_id: str
    currency: str
    held: int
    available: int
    in_payout: int
    paid_out: int
    owed: int
    held_back: NotRequired[int]
    next_release_at: NotRequired[str]
    next_release_amount: NotRequired[int]
    verification: NotRequired[Literal["verified", "unverified", "expired"]]


class BalanceReported(TypedDict):
    request_id: str
    event_id: str
    as_of: str
    position: Position
    balances: list[ReportedBalance]
    next: NotRequired[str]


class CancellationRejected(TypedDict):
    order_id: str
    event_id: str
    reason: str
    detail: str
    asked_again_by: NotRequired[str]
    reply_only: NotRequired[bool]


class CreditAccepted(TypedDict):
    credit_id: str
    seller_id: str
    amount: int
    currency: str
    event_id: str
    carried_over: NotRequired[bool]
    asked_again_by: NotRequired[str]
    reply_only: NotRequired[bool]


class CreditRejected(TypedDict):
    credit_id: str
    event_id: str
    reason: str
    detail: str
    reply_only: NotRequired[bool]


class DeliveryOverdue(TypedDict):
    hold_id: str
    order_id: str
    seller_id: str
    amount: int
    currency: str
    deliver_by: str


class DeliveryRejected(TypedDict):
    order_id: str
    event_id: str
    reason: str
    detail: str
    asked_again_by: NotRequired[str]
    reply_only: NotRequired[bool]


class DisputeAccepted(TypedDict):
    event_id: str
    reason: NotRequired[str]
    detail: NotRequired[str]
    asked_again_by: NotRequired[str]
    reply_only: NotRequired[bool]
    sequence: NotRequired[int]
    dispute_id: str
    order_id: NotRequired[str]
    change: NotRequired[Literal["opened", "resolved"]]
    warning: NotRequired[str]
    by_operators: NotRequired[bool]


class DisputeRejected(TypedDict):
    event_id: str
    reason: NotRequired[str]
    detail: NotRequired[str]
    asked_again_by: NotRequired[str]
    reply_only: NotRequired[bool]
    sequence: NotRequired[int]
    dispute_id: str
    order_id: NotRequired[str]


class EventsRepeated(TypedDict):
    request_id: str
    event_id: str
    as_of: str
    position: Position
    count: int
    next: NotRequired[str]
    complete_from: NotRequired[str]


class HoldFrozen(TypedDict):
    hold_id: str
    order_id: str
    seller_id: str
    amount: int
    currency: str
    dispute_id: NotRequired[str]
    refund_id: NotRequired[str]


class HoldReduced(TypedDict):
    hold_id: str
    order_id: str
    seller_id: str
    amount: int
    currency: str
    provider_refund: NotRequired[bool]


class HoldRefunded(TypedDict):
    hold_id: str
    order_id: str
    seller_id: str
    amount: int
    currency: str
    dispute_id: NotRequired[str]
    refund_id: NotRequired[str]
    after_release: NotRequired[bool]
    by_operators: NotRequired[bool]


class HoldReleased(TypedDict):
    hold_id: str
    order_id: str
    seller_id: str
    amount: int
    fee: int
    debt_paid: NotRequired[int]
    taken_back: NotRequired[int]
    currency: str
    released_at: str


class HoldRestored(TypedDict):
    hold_id: str
    order_id: str
    seller_id: str
    amount: int
    currency: str
    provider_refund: NotRequired[bool]


class HoldScheduled(TypedDict):
    hold_id: str
    order_id: str
    seller_id: str
    release_at: str
    event_id: str
    asked_again_by: NotRequired[str]
    reply_only: NotRequired[bool]


class HoldUnfrozen(TypedDict):
    hold_id: str
    order_id: str
    seller_id: str
    amount: int
    currency: str
    dispute_id: NotRequired[str]
    refund_id: NotRequired[str]


class LossAccepted(TypedDict):
    event_id: str
    reason: NotRequired[str]
    detail: NotRequired[str]
    asked_again_by: NotRequired[str]
    reply_only: NotRequired[bool]
    sequence: NotRequired[int]
    loss_id: str
    order_id: NotRequired[str]
    change: NotRequired[Literal["assigned", "withdrawn"]]


class LossRejected(TypedDict):
    event_id: str
    reason: NotRequired[str]
    detail: NotRequired[str]
    asked_again_by: NotRequired[str]
    reply_only: NotRequired[bool]
    sequence: NotRequired[int]
    loss_id: str
    order_id: NotRequired[str]


class LossUnassigned(TypedDict):
    order_id: str
    amount: int
    currency: str
    sequence: NotRequired[int]


class NoticeAccepted(TypedDict):
    case_id: str
    order_id: NotRequired[str]
    event_id: str
    warning: NotRequired[str]


class NoticeRejected(TypedDict):
    case_id: str
    event_id: str
    reason: str
    detail: str
    reply_only: NotRequired[bool]


class HeldPart(TypedDict):
    hold_id: str
    seller_id: str
    amount: int
    currency: str


class OrderClosed(TypedDict):
    order_id: str
    event_id: str
    holds: NotRequired[list[HeldPart]]
    expired: NotRequired[bool]
    asked_again_by: NotRequired[str]
    reply_only: NotRequired[bool]


class OrderFunded(TypedDict):
    order_id: str
    amount: int
    credited: NotRequired[int]
    currency: str
    booked_at: str
    sequence: NotRequired[int]


class OrderHeld(TypedDict):
    order_id: str
    event_id: str
    protection_days: int
    release_at: str
    funded: bool
    holds: list[HeldPart]
    requires_delivery: NotRequired[bool]
    asked_again_by: NotRequired[str]
    reply_only: NotRequired[bool]


class OrderPaymentDiffers(TypedDict):
    order_id: str
    amount: int
    expected: int
    currency: str


class OrderRejected(TypedDict):
    order_id: str
    event_id: str
    reason: str
    detail: str
    asked_again_by: NotRequired[str]
    reply_only: NotRequired[bool]


class HoldStatus(TypedDict):
    hold_id: str
    seller_id: str
    state: Literal["held", "frozen", "released", "refunded", "cancelled"]
    amount: int
    refunded: int
    kept: int
    release_at: str
    why: NotRequired[Literal["period", "no_credit", "other_amount", "charged_back", "bank_debit", "disputed", "exposure", "seller_frozen", "people", "provider_fee", "provider_deduction", "delivery"]]
    awaits_delivery: NotRequired[bool]
    delayed_by: NotRequired[Literal["outage", "pause"]]
    delayed_until: NotRequired[str]


class PaymentInstructions(TypedDict):
    holder: str
    iban: NotRequired[str]
    account_number: NotRequired[str]
    bic: NotRequired[str]
    bank_code: NotRequired[str]
    amount: int
    currency: str
    reference: str
    qr_text: NotRequired[str]


class OrderStatusReported(TypedDict):
    request_id: str
    event_id: str
    as_of: str
    position: Position
    order_id: str
    state: Literal["received", "held", "partly_released", "released", "refunded", "rejected", "cancelled"]
    funded: bool
    amount: int
    currency: str
    holds: list[HoldStatus]
    why: NotRequired[Literal["period", "no_credit", "other_amount", "charged_back", "bank_debit", "disputed", "exposure", "seller_frozen", "people", "provider_fee", "provider_deduction", "delivery"]]
    payment_instructions: NotRequired[PaymentInstructions]
    surplus: NotRequired[int]


class OrderSurplusChanged(TypedDict):
    order_id: str
    surplus: int
    currency: str
    sequence: NotRequired[int]


class OrderUnfunded(TypedDict):
    order_id: str
    amount: int
    remaining: int
    currency: str
    booked_at: str
    reason: str
    sequence: NotRequired[int]


class PayoutFailed(TypedDict):
    withdrawal_id: str
    seller_id: str
    amount: int
    currency: str
    end_to_end_id: str
    reason: NotRequired[str]
    sequence: NotRequired[int]


class PayoutReturned(TypedDict):
    withdrawal_id: str
    seller_id: str
    amount: int
    currency: str
    end_to_end_id: str
    reason: NotRequired[str]
    sequence: NotRequired[int]
    sent: NotRequired[int]


class PayoutSettled(TypedDict):
    withdrawal_id: str
    seller_id: str
    amount: int
    currency: str
    end_to_end_id: str
    reason: NotRequired[str]
    sequence: NotRequired[int]


class PayoutSubmitted(TypedDict):
    withdrawal_id: str
    seller_id: str
    amount: int
    currency: str
    end_to_end_id: str
    reason: NotRequired[str]
    sequence: NotRequired[int]


class PostponedHold(TypedDict):
    hold_id: str
    seller_id: str
    release_at: str


class PostponementAccepted(TypedDict):
    order_id: str
    event_id: str
    holds: list[PostponedHold]
    sequence: NotRequired[int]
    reply_only: NotRequired[bool]


class PostponementEnded(TypedDict):
    order_id: str
    holds: list[PostponedHold]
    sequence: NotRequired[int]


class PostponementRejected(TypedDict):
    order_id: str
    event_id: str
    reason: str
    detail: str
    asked_again_by: NotRequired[str]
    reply_only: NotRequired[bool]


class QuestionRejected(TypedDict):
    request_id: str
    event_id: str
    as_of: str
    position: Position
    reason: str
    detail: str


class RefundAccepted(TypedDict):
    event_id: str
    reason: NotRequired[str]
    detail: NotRequired[str]
    asked_again_by: NotRequired[str]
    reply_only: NotRequired[bool]
    sequence: NotRequired[int]
    refund_id: str
    order_id: NotRequired[str]
    by_operators: NotRequired[bool]


class RefundFailed(TypedDict):
    event_id: str
    reason: NotRequired[str]
    detail: NotRequired[str]
    asked_again_by: NotRequired[str]
    reply_only: NotRequired[bool]
    sequence: NotRequired[int]
    refund_id: str
    order_id: NotRequired[str]
    corrected_amount: NotRequired[int]


class RefundRejected(TypedDict):
    event_id: str
    reason: NotRequired[str]
    detail: NotRequired[str]
    asked_again_by: NotRequired[str]
    reply_only: NotRequired[bool]
    sequence: NotRequired[int]
    refund_id: str
    order_id: NotRequired[str]


class RefundSettled(TypedDict):
    event_id: str
    reason: NotRequired[str]
    detail: NotRequired[str]
    asked_again_by: NotRequired[str]
    reply_only: NotRequired[bool]
    sequence: NotRequired[int]
    refund_id: str
    order_id: NotRequired[str]


class SellerAccepted(TypedDict):
    event_id: str
    reason: NotRequired[str]
    detail: NotRequired[str]
    asked_again_by: NotRequired[str]
    reply_only: NotRequired[bool]
    sequence: NotRequired[int]
    seller_id: str
    change: NotRequired[Literal["enrolled", "destination_added", "destination_removed", "password_changed", "passkey_set", "schedule_set", "schedule_cancelled", "verification_changed"]]
    destination_id: NotRequired[str]
    schedule_id: NotRequired[str]
    has_new_passkey: NotRequired[bool]


class SellerCredited(TypedDict):
    seller_id: str
    amount: int
    currency: str
    withdrawal_id: str


class SellerDebitReversed(TypedDict):
    seller_id: str
    amount: int
    owed: int
    currency: str
    order_id: NotRequired[str]
    debt_paid: NotRequired[int]
    fee_restored: NotRequired[int]
    provider_refund: NotRequired[bool]


class SellerDebited(TypedDict):
    seller_id: str
    amount: int
    taken: int
    owed: int
    currency: str
    cause: Literal["chargeback", "claim", "refund"]
    order_id: NotRequired[str]
    fee_returned: NotRequired[int]
    provider_refund: NotRequired[bool]


class SellerDebtIncurred(TypedDict):
    seller_id: str
    amount: int
    owed: int
    currency: str
    by_transfer: NotRequired[bool]


class SellerDebtPaid(TypedDict):
    seller_id: str
    amount: int
    owed: int
    currency: str
    order_id: NotRequired[str]
    by_transfer: NotRequired[bool]


class SellerErased(TypedDict):
    seller_id: str
    sequence: NotRequired[int]


class SellerFrozen(TypedDict):
    seller_id: str
    reason: Literal["review", "legal", "request"]
    sequence: NotRequired[int]


class SellerLinkCreated(TypedDict):
    link_id: str
    seller_id: str
    event_id: str
    expires_at: str


class SellerPayoutProposed(TypedDict):
    seller_id: str
    amount: int
    currency: str
    not_before: str
    account: NotRequired[str]


class SellerRejected(TypedDict):
    event_id: str
    reason: NotRequired[str]
    detail: NotRequired[str]
    asked_again_by: NotRequired[str]
    reply_only: NotRequired[bool]
    sequence: NotRequired[int]
    seller_id: str


class SellerResetPending(TypedDict):
    seller_id: str
    event_id: str
    expires_at: str


class SellerScheduleEnded(TypedDict):
    schedule_id: str
    seller_id: str
    reason: str


class SellerUnfrozen(TypedDict):
    seller_id: str
    reason: Literal["review", "legal", "request"]
    sequence: NotRequired[int]


class ShopClosing(TypedDict):
    shop_id: str


class ShopDepositNeeded(TypedDict):
    shop_id: str
    amount: int
    currency: str
    sequence: NotRequired[int]


class Movement(TypedDict):
    at: str
    kind: Literal["released", "withdrawn", "withdrawal_failed", "withdrawal_returned", "withdrawal_cancelled", "claimed", "claim_reversed", "debt_paid", "adopted", "credited", "carried_over"]
    amount: int
    balance: int
    order_id: NotRequired[str]
    withdrawal_id: NotRequired[str]
    price: NotRequired[int]
    refunds: NotRequired[int]
    clawbacks: NotRequired[int]
    commission: NotRequired[int]


class NeutralMovement(TypedDict):
    at: str
    kind: Literal["refunded", "charged_back", "corrected", "released", "claimed", "claim_reversed"]
    order_id: NotRequired[str]
    price: NotRequired[int]
    refunds: NotRequired[int]
    clawbacks: NotRequired[int]
    commission: NotRequired[int]


StatementReported = TypedDict("StatementReported", {
    "request_id": str,
    "event_id": str,
    "as_of": str,
    "position": Position,
    "seller_id": str,
    "currency": NotRequired[str],
    "from": str,
    "to": str,
    "final": bool,
    "opening": int,
    "closing": int,
    "movements": list[Movement],
    "neutral_movements": NotRequired[list[NeutralMovement]],
    "next": NotRequired[str],
})


class WithdrawalAccepted(TypedDict):
    event_id: str
    reason: NotRequired[str]
    detail: NotRequired[str]
    asked_again_by: NotRequired[str]
    reply_only: NotRequired[bool]
    sequence: NotRequired[int]
    withdrawal_id: str
    seller_id: NotRequired[str]
    amount: NotRequired[int]
    currency: NotRequired[str]
    schedule_id: NotRequired[str]


class WithdrawalPending(TypedDict):
    event_id: str
    reason: NotRequired[str]
    detail: NotRequired[str]
    asked_again_by: NotRequired[str]
    reply_only: NotRequired[bool]
    sequence: NotRequired[int]
    withdrawal_id: str
    seller_id: NotRequired[str]
    amount: NotRequired[int]
    currency: NotRequired[str]
    schedule_id: NotRequired[str]
    until: NotRequired[str]


class WithdrawalRejected(TypedDict):
    event_id: str
    reason: NotRequired[str]
    detail: NotRequired[str]
    asked_again_by: NotRequired[str]
    reply_only: NotRequired[bool]
    sequence: NotRequired[int]
    withdrawal_id: str
    seller_id: NotRequired[str]
    amount: NotRequired[int]
    currency: NotRequired[str]
    schedule_id: NotRequired[str]


class WithdrawalStatusReported(TypedDict):
    request_id: str
    event_id: str
    as_of: str
    position: Position
    withdrawal_id: str
    seller_id: str
    amount: int
    currency: str
    state: Literal["checking", "pending", "rejected", "accepted", "submitted", "unknown", "settled", "failed", "returned"]
    why: NotRequired[str]
    until: NotRequired[str]
    bank_reason: NotRequired[str]


type AnyEvent = (
    TypedEvent[Literal["balance.reported"], BalanceReported]
    | TypedEvent[Literal["cancellation.rejected"], CancellationRejected]
    | TypedEvent[Literal["credit.accepted"], CreditAccepted]
    | TypedEvent[Literal["credit.rejected"], CreditRejected]
    | TypedEvent[Literal["delivery.overdue"], DeliveryOverdue]
    | TypedEvent[Literal["delivery.rejected"], DeliveryRejected]
    | TypedEvent[Literal["dispute.accepted"], DisputeAccepted]
    | TypedEvent[Literal["dispute.rejected"], DisputeRejected]
    | TypedEvent[Literal["events.repeated"], EventsRepeated]
    | TypedEvent[Literal["hold.frozen"], HoldFrozen]
    | TypedEvent[Literal["hold.reduced"], HoldReduced]
    | TypedEvent[Literal["hold.refunded"], HoldRefunded]
    | TypedEvent[Literal["hold.released"], HoldReleased]
    | TypedEvent[Literal["hold.restored"], HoldRestored]
    | TypedEvent[Literal["hold.scheduled"], HoldScheduled]
    | TypedEvent[Literal["hold.unfrozen"], HoldUnfrozen]
    | TypedEvent[Literal["loss.accepted"], LossAccepted]
    | TypedEvent[Literal["loss.rejected"], LossRejected]
    | TypedEvent[Literal["loss.unassigned"], LossUnassigned]
    | TypedEvent[Literal["notice.accepted"], NoticeAccepted]
    | TypedEvent[Literal["notice.rejected"], NoticeRejected]
    | TypedEvent[Literal["order.closed"], OrderClosed]
    | TypedEvent[Literal["order.funded"], OrderFunded]
    | TypedEvent[Literal["order.held"], OrderHeld]
    | TypedEvent[Literal["order.payment_differs"], OrderPaymentDiffers]
    | TypedEvent[Literal["order.rejected"], OrderRejected]
    | TypedEvent[Literal["order.status_reported"], OrderStatusReported]
    | TypedEvent[Literal["order.surplus_changed"], OrderSurplusChanged]
    | TypedEvent[Literal["order.unfunded"], OrderUnfunded]
    | TypedEvent[Literal["payout.failed"], PayoutFailed]
    | TypedEvent[Literal["payout.returned"], PayoutReturned]
    | TypedEvent[Literal["payout.settled"], PayoutSettled]
    | TypedEvent[Literal["payout.submitted"], PayoutSubmitted]
    | TypedEvent[Literal["postponement.accepted"], PostponementAccepted]
    | TypedEvent[Literal["postponement.ended"], PostponementEnded]
    | TypedEvent[Literal["postponement.rejected"], PostponementRejected]
    | TypedEvent[Literal["question.rejected"], QuestionRejected]
    | TypedEvent[Literal["refund.accepted"], RefundAccepted]
    | TypedEvent[Literal["refund.failed"], RefundFailed]
    | TypedEvent[Literal["refund.rejected"], RefundRejected]
    | TypedEvent[Literal["refund.settled"], RefundSettled]
    | TypedEvent[Literal["seller.accepted"], SellerAccepted]
    | TypedEvent[Literal["seller.credited"], SellerCredited]
    | TypedEvent[Literal["seller.debit_reversed"], SellerDebitReversed]
    | TypedEvent[Literal["seller.debited"], SellerDebited]
    | TypedEvent[Literal["seller.debt_incurred"], SellerDebtIncurred]
    | TypedEvent[Literal["seller.debt_paid"], SellerDebtPaid]
    | TypedEvent[Literal["seller.erased"], SellerErased]
    | TypedEvent[Literal["seller.frozen"], SellerFrozen]
    | TypedEvent[Literal["seller.link_created"], SellerLinkCreated]
    | TypedEvent[Literal["seller.payout_proposed"], SellerPayoutProposed]
    | TypedEvent[Literal["seller.rejected"], SellerRejected]
    | TypedEvent[Literal["seller.reset_pending"], SellerResetPending]
    | TypedEvent[Literal["seller.schedule_ended"], SellerScheduleEnded]
    | TypedEvent[Literal["seller.unfrozen"], SellerUnfrozen]
    | TypedEvent[Literal["shop.closing"], ShopClosing]
    | TypedEvent[Literal["shop.deposit_needed"], ShopDepositNeeded]
    | TypedEvent[Literal["statement.reported"], StatementReported]
    | TypedEvent[Literal["withdrawal.accepted"], WithdrawalAccepted]
    | TypedEvent[Literal["withdrawal.pending"], WithdrawalPending]
    | TypedEvent[Literal["withdrawal.rejected"], WithdrawalRejected]
    | TypedEvent[Literal["withdrawal.status_reported"], WithdrawalStatusReported]
)

# The events that need a `request_id`.
QUERIES = frozenset({
    "balance.requested",
    "events.requested",
    "order.status_requested",
    "statement.requested",
    "withdrawal.status_requested",
})

# The id without which an event cannot be answered.
SUBJECTS = {
    "balance.requested": "request_id",
    "credit.requested": "credit_id",
    "dispute.opened": "dispute_id",
    "dispute.resolved": "dispute_id",
    "events.requested": "request_id",
    "loss.assigned": "loss_id",
    "loss.withdrawn": "loss_id",
    "notice.reported": "case_id",
    "order.cancelled": "order_id",
    "order.delivered": "order_id",
    "order.paid": "order_id",
    "order.postponed": "order_id",
    "order.status_requested": "request_id",
    "refund.requested": "refund_id",
    "seller.destination_removed": "seller_id",
    "seller.enrolled": "seller_id",
    "seller.link_requested": "seller_id",
    "seller.passkey_set": "seller_id",
    "seller.password_changed": "seller_id",
    "seller.reset_requested": "seller_id",
    "seller.schedule_cancelled": "seller_id",
    "seller.schedule_set": "seller_id",
    "seller.verification_changed": "seller_id",
    "statement.requested": "request_id",
    "withdrawal.requested": "withdrawal_id",
    "withdrawal.status_requested": "request_id",
}
