"""
The parameters and responses of the routes that only HTTP has. Amounts are minor units.

The docstrings of models and fields are the OpenAPI document's descriptions.
"""

from datetime import date
from typing import Annotated, Final, Literal

from pydantic import BaseModel, ConfigDict, Field

from schemas.answers import PaymentInstructions, Waits
from schemas.fields import ExternalId, Instant, Moment
from schemas.questions import Cursor
from schemas.shared_fields import (
    BuyerId,
    CaseId,
    Currency,
    DestinationId,
    DisputeId,
    EndToEndId,
    Funded,
    OrderId,
    Owed,
    RefundId,
    ReleaseAt,
    ScheduleId,
    SellerId,
    ShopId,
    StrictOrderId,
    StrictSellerId,
    WithdrawalId,
)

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
    seller_id: StrictSellerId


class OrderQuery(Resource):
    order_id: StrictOrderId


class TransferInstructions(Resource, PaymentInstructions):
    """Where the buyer pays an order."""

    qr_svg: str | None = None
    """The QR code of `qr_text`, as an SVG picture."""


class ListQuery(Resource):
    state: str | None = None
    """Only items in this state."""
    seller_id: ExternalId | None = None
    """Only this seller's items."""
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
    """The current state."""
    created_at: Moment
    """When Holdfast recorded it. Lists are sorted by this time."""


class OrderShare(Resource):
    """One seller's share of an order."""

    seller_id: SellerId
    amount: int
    """The seller's share of the order, before commission."""
    refunded: int
    """What refunds and resolutions of disputes have taken of it."""
    release_at: ReleaseAt
    awaits_delivery: bool
    """True if it is not released before its `order.delivered`, whatever `release_at` is."""
    state: ShareState
    """The state of its hold."""


class ListedOrder(Listed):
    """An order in a list."""

    order_id: OrderId
    state: OrderState
    buyer_id: BuyerId
    bank_reference: str
    """The reference by which the buyer's transfer is matched to this order."""
    amount: int
    """The order's total."""
    currency: Currency
    funded: Funded
    shares: tuple[OrderShare, ...]
    """One for each hold."""
    why: Waits | None = None
    """What the order waits for, if anything."""
    reason: str | None = None
    """Why the order was rejected."""


class ListedWithdrawal(Listed):
    """A withdrawal in a list."""

    withdrawal_id: WithdrawalId
    state: WithdrawalState
    seller_id: SellerId
    destination_id: DestinationId
    amount: int
    """The requested amount."""
    currency: Currency
    schedule_id: ScheduleId | None = None
    end_to_end_id: EndToEndId | None = None
    why: str | None = None
    """Why it waits or was rejected: a reason code, `payout_review`, `paused` or `bank`."""
    until: Moment | None = None
    """When the withdrawal continues automatically."""
    bank_reason: str | None = None
    """The bank's reason for a failure or return."""


class ListedRefund(Listed):
    """A refund in a list. A dispute's refund has the dispute's id."""

    refund_id: RefundId
    state: RefundState
    """
    The current state. A card refund is `with_provider` or `partly_refunded` until the provider's reports
    settle it, and `charged_back` if a chargeback repaid the buyer first.
    """
    origin: str
    """`refund` for a request, or `dispute` for a dispute's resolution."""
    order_id: OrderId
    seller_ids: tuple[str, ...]
    """The sellers whose shares are refunded."""
    amount: int
    """The requested amount."""
    corrected_amount: int | None = None
    """Replaces `amount` if operators have corrected the refund."""
    outstanding: int
    """What has not reached the buyer yet."""
    currency: str | None = None
    """The order's currency. Absent if the order is unknown."""
    end_to_end_id: EndToEndId | None = None
    reason: str | None = None
    """Why the refund was rejected, or has failed."""
    ended_at: Moment | None = None
    """When the refund reached its outcome."""


class ListedDispute(Listed):
    """A dispute. One with a `case_id` is no complaint: Holdfast has opened it to freeze a card loss."""

    dispute_id: DisputeId
    state: DisputeState
    order_id: OrderId
    seller_ids: tuple[str, ...]
    """The sellers whose holds it has frozen."""
    complaint: str
    """The `reason` of `dispute.opened`."""
    case_id: CaseId | None = None
    frozen: int
    """What it still freezes."""
    currency: str | None = None
    """The order's currency. Absent if the order is unknown."""
    reason: str | None = None
    """Why the dispute was rejected."""
    resolved_at: Moment | None = None
    """When the dispute was resolved."""


class ListPage(Resource):
    as_of: Moment
    """The time that the page describes."""
    next: Annotated[
        str | None, Field(description="Present until the list ends, also after a short or empty page.")
    ] = None


class OrderPage(ListPage):
    """The shop's orders, latest first. An order is listed once it is held or rejected."""

    items: tuple[ListedOrder, ...]
    """This page's orders."""


class WithdrawalPage(ListPage):
    """The shop's withdrawals, latest first."""

    items: tuple[ListedWithdrawal, ...]
    """This page's withdrawals."""


class RefundPage(ListPage):
    """The shop's refunds, latest first."""

    items: tuple[ListedRefund, ...]
    """This page's refunds."""


class DisputePage(ListPage):
    """The shop's disputes, latest first."""

    items: tuple[ListedDispute, ...]
    """This page's disputes."""


class Commission(Resource):
    """The shop's commission on one seller's share."""

    seller_id: SellerId
    amount: int
    """The commission."""


class UnappliedPayment(Resource):
    """A buyer's transfer that does not fund the order, or only in part, such as a duplicate."""

    booked_at: Moment
    """When the bank booked the transfer."""
    amount: int
    """The transfer's whole amount."""
    currency: Currency
    in_suspense: int
    """The part that waits in suspense."""
    returning: int
    """The part that is on its way back to the payer."""
    returned: int
    """The part that the bank has paid back."""


class CaseShare(Resource):
    seller_id: SellerId
    amount: int
    """The most that this seller bears, before commission."""


class CardCase(Resource):
    """A card refund, inquiry or dispute, as its notices add up."""

    case_id: CaseId
    kind: Literal["refund", "inquiry", "dispute"]
    """What the provider has reported."""
    outcome: Literal["open", "ended", "lost", "won", "refunded", "failed"]
    """Its latest state at the provider."""
    amount: int | None = None
    """Absent if the provider stated it in another currency than the order's."""
    occurred_at: Moment
    """The provider's time of that outcome."""
    shares: tuple[CaseShare, ...]
    """The sellers whom the notices name."""


class OrderDetails(Resource):
    """What `GET /v1/order` adds to `order.status_reported`."""

    buyer_id: BuyerId
    bank_reference: str
    """The reference by which the buyer's transfer is matched to this order."""
    paid_at: Moment
    """The `paid_at` of `order.paid`."""
    fees: tuple[Commission, ...]
    """Each seller's commission at the release, or until then on what is still held."""
    net_fees: tuple[Commission, ...]
    """
    The commission charged so far, less what refunds and chargebacks returned. At 10 %, a release of 60.00
    earns 6.00, and a later refund of 30.00 leaves 3.00.
    """
    disputes: tuple[ListedDispute, ...]
    """The order's disputes, latest first, including the freezes of card losses."""
    cases: tuple[CardCase, ...]
    """The card refunds, inquiries and disputes that the shop's notices add up to."""
    provider: str | None = None
    """For a card payment, the provider's registered name."""
    provider_reference: str | None = None
    """For a card payment, the provider's id of the payment."""
    provider_fee: int | None = None
    """The provider's fees for this order, once they are booked."""
    provider_refunded: int
    """
    What the provider has refunded beyond the declared refunds, which are in each hold's `refunded`. It
    includes commission, and counts only what sellers bear.
    """
    charged_back: int
    """
    What chargebacks have taken, less reversals. It includes commission, and counts only what sellers bear,
    unless the whole payment is reversed.
    """
    unapplied_payments: tuple[UnappliedPayment, ...]
    """
    The buyer's transfers that do not fund the order, or only in part. An unmatched one that arrived before
    the order and has another amount is left out, so that a shop cannot read other people's transfers by
    guessing references.
    """


class SellerAccount(Resource):
    """One of a seller's bank accounts."""

    destination_id: DestinationId
    masked: str
    """The account's number, with most characters hidden."""
    added_at: Moment
    """When the account was added."""
    is_closed: bool
    """True if the bank has reported it closed."""
    is_by_operators: bool
    """True if operators registered it. The seller cannot withdraw to it."""
    cooling_off_until: Moment | None = None
    """Until when withdrawals to it wait."""


class SellerFunds(Resource):
    """A seller's money in one currency."""

    currency: Currency
    withdrawable: int
    """The available balance, less what is held back."""
    minimum: int
    """The smallest withdrawal."""
    held: int
    """What is in escrow, before commission."""
    owed: Owed


class SellerSchedule(Resource):
    """A payout schedule."""

    schedule_id: ScheduleId
    destination_id: DestinationId
    currency: Currency
    interval: str
    """`daily`, `weekly` or `monthly`."""
    day: int | None = None
    """The UTC day of the week, from 1 (Monday), or of the month."""
    next_payday: date | None = None
    """The next due day of an active schedule."""
    end_reason: str | None = None
    """For an ended schedule, the `reason` of `seller.schedule_ended`."""


class SellerProfile(Resource):
    """Whether a seller can withdraw now, and if not, why."""

    as_of: Moment
    """The time that the answer describes."""
    seller_id: SellerId
    can_withdraw: bool
    """True if `blocked_by` is empty. A withdrawal can still need manual review."""
    blocked_by: tuple[Obstacle, ...]
    """All that keeps the seller from withdrawing. A silent freeze is not shown."""
    accounts: tuple[SellerAccount, ...]
    """The seller's bank accounts."""
    balances: tuple[SellerFunds, ...]
    """One for each currency."""
    schedules: tuple[SellerSchedule, ...]
    """Each currency's active schedule, or else its latest."""
    enrolled_at: Moment | None = None
    """When the seller enrolled, if they have."""
    passkey_set_at: Moment | None = None
    """When the seller's current passkey was registered, if they have one."""
    locked_until: Moment | None = None
    """When a lock after wrong passwords ends. A lock without it needs an operator."""
    verification: Literal["verified", "unverified", "expired"] | None = None
    """The seller's KYC status, if the shop requires verification."""


class ShopTerms(Resource):
    """The shop's settings, which operators change with `holdfast shop update`."""

    protection_days: int
    """The length of the protection period, unless an order has its own."""
    period_starts: str
    """When the period starts: at `payment`, `funding` or `delivery`."""
    delivery_days: int
    """The days after which a delivery is overdue, if periods start at delivery."""
    postpone_days: int
    """The days beyond `delivery_days` to which the shop may postpone a delivery."""
    release_undelivered: bool
    """Whether the period starts when a delivery is overdue, so that a seller is paid without one."""
    refund_days: int
    """The days after a release in which refunds are still accepted."""
    funding: str
    """`confirmed` releases only funded orders, and `announced` also others."""
    fee_bps: int
    """The shop's commission in basis points: 100 is 1 %."""
    requires_verification: bool
    """Whether only verified sellers are paid."""
    require_passkey: bool
    """Whether a seller needs a passkey to add a bank account."""
    scheduled_payouts: bool
    """Whether sellers may set payout schedules."""
    accept_overpayments: bool
    """Whether a larger transfer, or several that add up, fund the order whose reference they have."""
    return_after_days: int
    """
    The days after which a surplus, a duplicate or a transfer for a cancelled order goes back to its payer. 0
    is never.
    """
    unpaid_days: int
    """The days after which an unpaid transfer order is cancelled. 0 is never."""


class ShopFunds(Resource):
    """The shop's platform balance in one currency, which is `fees` plus `recovered`."""

    currency: Currency
    fees: int
    """Commission and deposits, less costs and payouts."""
    recovered: int
    """The balance of clawbacks from sellers, including what they still owe."""
    payable: int
    """The part of the platform balance that can be paid out."""
    owed_by_sellers: int
    """The sum of sellers' debts."""
    provider_fees: int
    """The total that payment providers have charged. It is already deducted from `fees`."""
    provider_reserve: int
    """What payment providers withhold."""
    deposit_needed: int
    """The deposit that waiting work needs, as of the last overdue scan."""


class ShopProfile(Resource):
    """The shop's terms, and its platform balance in each currency."""

    as_of: Moment
    """The time that the answer describes."""
    shop_id: ShopId
    state: Literal["active", "suspended", "closing"]
    """The shop's state. Only an `active` shop can send new orders."""
    payouts_paused: bool
    """Whether this shop's payouts, or all, are paused."""
    terms: ShopTerms
    """The shop's settings."""
    balances: tuple[ShopFunds, ...]
    """The platform balance in each currency."""
