"""Holdfast's replies to queries. Amounts are minor units, of any size and sign."""

from typing import Annotated, ClassVar, Final, Literal

from pydantic import BaseModel, ConfigDict, Field

from schemas.fields import Moment
from schemas.outgoing_data import OutgoingData
from schemas.shared_fields import (
    AnsweredEventId,
    Currency,
    Funded,
    HoldId,
    OrderId,
    Owed,
    RejectionDetail,
    RejectionReason,
    ReleaseAt,
    RequestId,
    SellerId,
    WithdrawalId,
)

# How long a repeated query gets the same reply. Retention may archive two other types.
KEPT_DAYS: Final = 7
ANSWERS: Final = frozenset(
    {
        "balance.reported",
        "statement.reported",
        "order.status_reported",
        "withdrawal.status_reported",
        "events.repeated",
        "question.rejected",
    }
)

_Next = Annotated[str, Field(description="Present if there is more. Send it as the next request's `cursor`.")]
_Price = Annotated[int, Field(description="The price of the sale, before commission.")]
_Refunds = Annotated[int, Field(description="What counts as refunded in the seller's totals.")]
_Clawbacks = Annotated[int, Field(description="What chargebacks and operators' clawbacks have taken.")]
_Commission = Annotated[int, Field(description="The shop's commission.")]


class _Part(BaseModel):
    model_config = ConfigDict(frozen=True, extra="forbid", defer_build=True)


class Position(_Part):
    """A link of the hash chain over all postings."""

    link: int
    """The number of a link in the ledger's hash chain."""
    hash: str
    """The hash of a link in the ledger's hash chain, in hexadecimal."""


class Answer(OutgoingData):
    """The answer to a query."""

    # `from` is a Python keyword.
    model_config = ConfigDict(serialize_by_alias=True)

    request_id: RequestId
    event_id: AnsweredEventId
    as_of: Moment
    """The time that the answer describes. Order answers by it."""
    position: Position
    """The answer includes every posting up to this link of the ledger's hash chain."""


class ReportedBalance(_Part):
    """One seller's money in one currency."""

    seller_id: SellerId
    currency: Currency
    held: int
    """What is in escrow, before commission."""
    available: int
    """What is released and not withdrawn."""
    in_payout: int
    """What is reserved for withdrawals that are not settled yet."""
    paid_out: int
    """The total that the bank has paid to the seller, less returns."""
    owed: Owed
    held_back: int | None = None
    """The part of `available` that cannot be withdrawn."""
    next_release_at: Moment | None = None
    """
    The next end of a protection period. Holds that are disputed, charged back or past their period are left
    out.
    """
    next_release_amount: int | None = None
    """What that releases after commission, provided that the order is funded by then."""
    verification: Literal["verified", "unverified", "expired"] | None = None
    """The seller's KYC status, if the shop requires verification."""


class BalanceReported(Answer):
    """Sellers' balances. A query with `as_of` gets no `held_back`, `verification` or next release."""

    TYPE: ClassVar[str] = "balance.reported"
    balances: tuple[ReportedBalance, ...]
    """One for each seller and currency."""
    next: _Next | None = None


MovementKind = Literal[
    "released",
    "withdrawn",
    "withdrawal_failed",
    "withdrawal_returned",
    "withdrawal_cancelled",
    "claimed",
    "claim_reversed",
    "debt_paid",
    "adopted",
    "credited",
    "carried_over",
]


class Movement(_Part):
    at: Moment
    """When it was booked."""
    kind: MovementKind
    """
    `released` is net of commission and debt. `claimed` is a clawback, `adopted` a payout that was imported
    after a restore, and `carried_over` a balance from the shop's previous system.
    """
    amount: int
    """The change of the net balance."""
    balance: int
    """The net balance afterwards."""
    order_id: OrderId | None = None
    withdrawal_id: WithdrawalId | None = None
    price: _Price | None = None
    refunds: _Refunds | None = None
    clawbacks: _Clawbacks | None = None
    commission: _Commission | None = None


class NeutralMovement(_Part):
    """A movement that left the balance unchanged, such as a sale that was refunded in full while held."""

    at: Moment
    """When it was booked."""
    kind: Literal["refunded", "charged_back", "corrected", "released", "claimed", "claim_reversed"]
    """What happened to the sale."""
    order_id: OrderId | None = None
    price: _Price | None = None
    refunds: _Refunds | None = None
    clawbacks: _Clawbacks | None = None
    commission: _Commission | None = None


class StatementReported(Answer):
    """
    A seller's net balance, which is the available balance less the debt, during a period.

    `price`, `refunds`, `clawbacks` and `commission` are absent if 0, and negative for a reversal. Over
    `movements` and `neutral_movements`, they add up to the seller's totals for the period.
    """

    TYPE: ClassVar[str] = "statement.reported"
    seller_id: SellerId
    currency: str | None = None
    """The one currency of this page. Absent if the seller never had a balance."""
    from_: Annotated[Moment, Field(alias="from")]
    """The start of the period."""
    to: Moment
    """The first moment after the period."""
    final: bool
    """True if no movement can be added to the period."""
    opening: int
    """The net balance at `from`."""
    closing: int
    """The net balance at `to`."""
    movements: tuple[Movement, ...]
    """The changes of the balance, oldest first."""
    neutral_movements: tuple[NeutralMovement, ...] | None = None
    """Movements that left the balance unchanged, such as a sale that was refunded while held."""
    next: _Next | None = None


Waits = Literal[
    "period",
    "no_credit",
    "other_amount",
    "charged_back",
    "bank_debit",
    "disputed",
    "exposure",
    "seller_frozen",
    "people",
    "provider_fee",
    "provider_deduction",
    "delivery",
]


class HoldStatus(_Part):
    """One seller's share of an order."""

    hold_id: HoldId
    seller_id: SellerId
    state: Literal["held", "frozen", "released", "refunded", "cancelled"]
    """The hold's state."""
    amount: int
    """The seller's share of the order, before commission."""
    refunded: int
    """What refunds and resolutions of disputes have taken of it."""
    kept: int
    """
    What the buyer still pays for this share, before commission: ship it while that is above 0. Refunds and
    chargebacks lower it, as do the refunds and the open, lost or ended disputes that notices announce. It is
    0 while a `dispute.opened` freezes the share, and while a transfer order awaits its money. Only the
    provider's report shows a surplus, so its refund lowers `kept` until the payment is booked. A card refund
    or dispute in another currency counts with its `shares`, or else as the whole order, until a report states
    its amount.
    """
    release_at: ReleaseAt
    why: Waits | None = None
    """What the hold's money waits for, if anything."""
    awaits_delivery: bool | None = None
    """True if it is not released before its `order.delivered`, whatever `release_at` is."""
    delayed_by: Literal["outage", "pause"] | None = None
    """What keeps the hold past `release_at`. Operators' proposal to refund it counts as a pause."""
    delayed_until: Moment | None = None
    """Until when a delayed hold can be disputed. Absent while a pause lasts."""


class PaymentInstructions(_Part):
    """Where the buyer transfers what is still due."""

    holder: str
    """The account holder's name."""
    iban: str | None = None
    """The account's IBAN, if it has one."""
    account_number: str | None = None
    """Without an IBAN, the account's number. It comes with `bank_code` or `bic`."""
    bic: str | None = None
    """The bank's BIC."""
    bank_code: str | None = None
    """The bank's national code."""
    amount: int
    """What is still due, after refunds and any partial payment."""
    currency: Currency
    reference: str
    """The reference that the buyer must give."""
    qr_text: str | None = None
    """The content of an EPC QR code, for euros to a SEPA country's IBAN. Outside the EEA it needs `bic`."""


class OrderStatusReported(Answer):
    """An order's state."""

    TYPE: ClassVar[str] = "order.status_reported"
    order_id: OrderId
    state: Literal["received", "held", "partly_released", "released", "refunded", "rejected", "cancelled"]
    """The state that follows from the order's holds. `received` has none yet."""
    funded: Funded
    amount: int
    """The order's total."""
    currency: Currency
    holds: tuple[HoldStatus, ...]
    """One hold for each seller."""
    why: Waits | None = None
    """What the order waits for, if anything."""
    payment_instructions: PaymentInstructions | None = None
    """Present while a transfer is due, if operators have chosen an account for it."""
    surplus: int | None = None
    """What a card order's buyer has paid above `amount` and not got back. Absent if 0."""


class WithdrawalStatusReported(Answer):
    """A withdrawal's state."""

    TYPE: ClassVar[str] = "withdrawal.status_reported"
    withdrawal_id: WithdrawalId
    seller_id: SellerId
    amount: int
    """The requested amount."""
    currency: Currency
    state: Literal[
        "checking",
        "pending",
        "rejected",
        "accepted",
        "submitted",
        "unknown",
        "settled",
        "failed",
        "returned",
    ]
    """The withdrawal's state. `unknown` means that the bank's answer is missing, and is no failure."""
    why: str | None = None
    """Why it waits or was rejected: a reason code, `payout_review`, `paused` or `bank`."""
    until: Moment | None = None
    """When the withdrawal continues automatically."""
    bank_reason: str | None = None
    """The bank's reason for a failure or return."""


class EventsRepeated(Answer):
    """The requested events were republished before this one."""

    TYPE: ClassVar[str] = "events.repeated"
    count: int
    """How many were republished."""
    next: _Next | None = None
    complete_from: Moment | None = None
    """Present once history is archived: earlier `order.funded` and `hold.released` are left out."""


class QuestionRejected(Answer):
    TYPE: ClassVar[str] = "question.rejected"
    reason: RejectionReason
    detail: RejectionDetail
