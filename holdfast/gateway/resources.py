"""
The parameters and responses of the routes that only HTTP has. Amounts are minor units.

The docstrings are the OpenAPI document's descriptions.
"""

from datetime import date
from typing import Annotated, Final, Literal

from pydantic import BaseModel, ConfigDict, Field

from schemas.answers import PaymentInstructions, Waits
from schemas.fields import ExternalId, Instant, Moment
from schemas.questions import Cursor

MAX_ITEMS: Final = 200

OrderState = Literal["held", "partly_released", "released", "refunded", "cancelled", "rejected"]
ShareState = Literal["held", "frozen", "released", "refunded", "cancelled"]
WithdrawalState = Literal[
    "checking", "pending", "rejected", "accepted", "submitted", "unknown", "settled", "failed", "returned"
]
RefundState = Literal[
    "rejected",
    "waiting",
    "ready",
    "sending",
    "unknown",
    "submitted",
    "settled",
    "failed",
    "cancelled",
    "with_provider",
    "partly_refunded",
    "charged_back",
]
DisputeState = Literal["open", "resolved", "rejected", "cancelled"]
Obstacle = Literal[
    "shop_suspended",
    "not_enrolled",
    "erased",
    "password_reset",
    "locked",
    "not_verified",
    "no_account",
    "cooling_off",
    "frozen",
    "paused",
]


class Resource(BaseModel):
    model_config = ConfigDict(frozen=True, extra="forbid", hide_input_in_errors=True)


class ShopQuery(Resource):
    pass


class SellerQuery(Resource):
    seller_id: ExternalId


class OrderQuery(Resource):
    order_id: ExternalId


class TransferInstructions(Resource, PaymentInstructions):
    """
    Where the buyer pays an order.

    `amount` is what is still due. For euros to an IBAN, `qr_text` and `qr_svg` are an EPC QR code.
    """

    qr_svg: str | None = None


class ListQuery(Resource):
    state: str | None = None
    seller_id: ExternalId | None = None
    from_: Annotated[Instant | None, Field(alias="from", description="The earliest `created_at`.")] = None
    to: Annotated[Instant | None, Field(description="The first `created_at` that is left out.")] = None
    limit: Annotated[int, Field(ge=1, le=MAX_ITEMS, description="The most items in the page.")] = 50
    cursor: Annotated[Cursor | None, Field(description="The previous page's `next`.")] = None


class OrdersQuery(ListQuery):
    state: OrderState | None = None
    share_state: Annotated[
        ShareState | None,
        Field(description="The state of the share of `seller_id`, or of any. `held` includes `frozen`."),
    ] = None
    awaits: Annotated[
        Literal["delivery"] | None,
        Field(description="Only orders whose share of `seller_id`, or any, has `awaits_delivery`."),
    ] = None


class WithdrawalsQuery(ListQuery):
    state: WithdrawalState | None = None


class RefundsQuery(ListQuery):
    state: RefundState | None = None


class DisputesQuery(ListQuery):
    state: DisputeState | None = None


class Listed(Resource):
    state: str
    created_at: Moment


class OrderShare(Resource):
    """With `awaits_delivery`, it is not released before its `order.delivered`, whatever `release_at` is."""

    seller_id: str
    amount: int
    refunded: int
    release_at: Moment
    awaits_delivery: bool
    state: ShareState


class ListedOrder(Listed):
    """`why` names what the order is waiting for, and `reason` why it was rejected."""

    order_id: str
    state: OrderState
    buyer_id: str
    bank_reference: str
    amount: int
    currency: str
    funded: bool
    shares: tuple[OrderShare, ...]
    why: Waits | None = None
    reason: str | None = None


class ListedWithdrawal(Listed):
    """`why`, `until` and `bank_reason` are those of `withdrawal.status_reported`."""

    withdrawal_id: str
    state: WithdrawalState
    seller_id: str
    destination_id: str
    amount: int
    currency: str
    schedule_id: str | None = None
    end_to_end_id: str | None = None
    why: str | None = None
    until: Moment | None = None
    bank_reason: str | None = None


class ListedRefund(Listed):
    """
    A dispute's refund has the dispute's id. `outstanding` has not reached the buyer yet.

    `corrected_amount` replaces `amount` if operators have corrected the refund.
    """

    refund_id: str
    state: RefundState
    origin: str
    order_id: str
    seller_ids: tuple[str, ...]
    amount: int
    corrected_amount: int | None = None
    outstanding: int
    currency: str | None = None
    end_to_end_id: str | None = None
    reason: str | None = None
    ended_at: Moment | None = None


class ListedDispute(Listed):
    """
    `complaint` is the `reason` of `dispute.opened`; `reason` says why the dispute was rejected.

    One with a `case_id` is no buyer's complaint: Holdfast has opened it to freeze that card case's money.
    """

    dispute_id: str
    state: DisputeState
    order_id: str
    seller_ids: tuple[str, ...]
    complaint: str
    case_id: str | None = None
    frozen: int
    currency: str | None = None
    reason: str | None = None
    resolved_at: Moment | None = None


class ListPage(Resource):
    as_of: Moment
    next: Annotated[
        str | None, Field(description="Present until the list ends, also after a short or empty page.")
    ] = None


class OrderPage(ListPage):
    """The shop's orders, latest first. An order is listed once it is held or rejected."""

    items: tuple[ListedOrder, ...]


class WithdrawalPage(ListPage):
    """The shop's withdrawals, latest first."""

    items: tuple[ListedWithdrawal, ...]


class RefundPage(ListPage):
    """The shop's refunds, latest first."""

    items: tuple[ListedRefund, ...]


class DisputePage(ListPage):
    """The shop's disputes, latest first."""

    items: tuple[ListedDispute, ...]


class Commission(Resource):
    """
    In `fees`, the commission at the release, or until then on what is still held.

    In `net_fees`, the commission charged so far, less what refunds and chargebacks returned.
    """

    seller_id: str
    amount: int


class UnappliedPayment(Resource):
    """A buyer's transfer of `amount`, such as a duplicate, and where its part is that funds no order."""

    booked_at: Moment
    amount: int
    currency: str
    in_suspense: int
    returning: int
    returned: int


class CaseShare(Resource):
    seller_id: str
    amount: int


class CardCase(Resource):
    """
    A refund, an inquiry or a dispute, as its notices add up. `occurred_at` is the provider's time.

    `amount` is absent if the provider stated it in another currency than the order's.
    """

    case_id: str
    kind: Literal["refund", "inquiry", "dispute"]
    outcome: Literal["open", "ended", "lost", "won", "refunded", "failed"]
    amount: int | None = None
    occurred_at: Moment
    shares: tuple[CaseShare, ...]


class OrderDetails(Resource):
    """What `GET /v1/order` adds to `order.status_reported`."""

    buyer_id: str
    bank_reference: str
    paid_at: Moment
    fees: tuple[Commission, ...]
    net_fees: tuple[Commission, ...]
    disputes: tuple[ListedDispute, ...]
    cases: tuple[CardCase, ...]
    provider: str | None = None
    provider_reference: str | None = None
    provider_fee: int | None = None
    provider_refunded: int
    charged_back: int
    unapplied_payments: tuple[UnappliedPayment, ...]


class SellerAccount(Resource):
    """
    `is_closed` means that the bank has reported it closed. Withdrawals wait until `cooling_off_until`.

    The seller cannot withdraw to an account that `is_by_operators`.
    """

    destination_id: str
    masked: str
    added_at: Moment
    is_closed: bool
    is_by_operators: bool
    cooling_off_until: Moment | None = None


class SellerFunds(Resource):
    """`withdrawable` is the available balance less the holdback, and `minimum` the smallest withdrawal."""

    currency: str
    withdrawable: int
    minimum: int
    held: int
    owed: int


class SellerSchedule(Resource):
    """An active schedule has `next_payday`, and an ended one `end_reason`."""

    schedule_id: str
    destination_id: str
    currency: str
    interval: str
    day: int | None = None
    next_payday: date | None = None
    end_reason: str | None = None


class SellerProfile(Resource):
    """
    Whether a seller can withdraw now, and if not, why. A lock without `locked_until` needs an operator.

    `passkey_set_at` is when the seller's current passkey was registered, if they have one.
    """

    as_of: Moment
    seller_id: str
    can_withdraw: bool
    blocked_by: tuple[Obstacle, ...]
    accounts: tuple[SellerAccount, ...]
    balances: tuple[SellerFunds, ...]
    schedules: tuple[SellerSchedule, ...]
    enrolled_at: Moment | None = None
    passkey_set_at: Moment | None = None
    locked_until: Moment | None = None
    verification: Literal["verified", "unverified", "expired"] | None = None


class ShopTerms(Resource):
    """An unpaid transfer order expires after `unpaid_days`. That and `return_after_days` are 0 if off."""

    protection_days: int
    period_starts: str
    delivery_days: int
    postpone_days: int
    release_undelivered: bool
    refund_days: int
    funding: str
    fee_bps: int
    requires_verification: bool
    require_passkey: bool
    scheduled_payouts: bool
    accept_overpayments: bool
    return_after_days: int
    unpaid_days: int


class ShopFunds(Resource):
    """
    The platform balance is `fees` plus `recovered`, and `payable` is the part that can be paid out.

    `provider_fees` is the total that payment providers have charged, and is already deducted from `fees`.
    `deposit_needed` is as of the last overdue scan.
    """

    currency: str
    fees: int
    recovered: int
    payable: int
    owed_by_sellers: int
    provider_fees: int
    provider_reserve: int
    deposit_needed: int


class ShopProfile(Resource):
    """The shop's terms, and its platform balance in each currency."""

    as_of: Moment
    shop_id: str
    state: Literal["active", "suspended", "closing"]
    payouts_paused: bool
    terms: ShopTerms
    balances: tuple[ShopFunds, ...]
