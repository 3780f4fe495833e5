"""Holdfast's replies to queries. Amounts are minor units, of any size and sign."""

from typing import Annotated, ClassVar, Final, Literal

from pydantic import BaseModel, ConfigDict, Field

from schemas.fields import Moment
from schemas.outgoing_data import OutgoingData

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


class _Part(BaseModel):
    model_config = ConfigDict(frozen=True, extra="forbid", defer_build=True)


class Position(_Part):
    """A link of the hash chain over all postings, and its hash in hexadecimal digits."""

    link: int
    hash: str


class Answer(OutgoingData):
    """`as_of` orders the replies; the figures include every posting up to `position`."""

    # `from` is a Python keyword.
    model_config = ConfigDict(serialize_by_alias=True)

    request_id: str
    event_id: str
    as_of: Moment
    position: Position


class ReportedBalance(_Part):
    """
    `held_back` is the part of `available` that cannot be withdrawn.

    `verification` is given if the shop requires it. These two and the next release are omitted for a query
    with `as_of`.
    """

    seller_id: str
    currency: str
    held: int
    available: int
    in_payout: int
    paid_out: int
    owed: int
    held_back: int | None = None
    next_release_at: Moment | None = None
    next_release_amount: int | None = None
    verification: Literal["verified", "unverified", "expired"] | None = None


class BalanceReported(Answer):
    """
    Sellers' balances. `next` is the cursor of the next page, if there is one.

    `held_back` is the part of `available` that cannot be withdrawn. `next_release_at` is the next end of a
    protection period, and `next_release_amount` what it releases after the fee, provided that the order is
    funded by then. Holds that are disputed, charged back or already past their period are left out. A query
    with `as_of` gets none of these three fields.
    """

    TYPE: ClassVar[str] = "balance.reported"
    balances: tuple[ReportedBalance, ...]
    next: str | None = None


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
    kind: MovementKind
    amount: int
    balance: int
    order_id: str | None = None
    withdrawal_id: str | None = None
    price: int | None = None
    refunds: int | None = None
    clawbacks: int | None = None
    commission: int | None = None


class NeutralMovement(_Part):
    """A movement that left the balance unchanged, such as a sale that was refunded in full while held."""

    at: Moment
    kind: Literal["refunded", "charged_back", "corrected", "released", "claimed", "claim_reversed"]
    order_id: str | None = None
    price: int | None = None
    refunds: int | None = None
    clawbacks: int | None = None
    commission: int | None = None


class StatementReported(Answer):
    """A seller's net balance (withdrawable minus owed): opening at `from`, each movement, closing at `to`.

    `final` means that no movement can be added to the period. `currency` is absent if the seller never had a
    balance. Each page covers one currency; `next` leads to the others. A `released` movement is net of fee
    and debt, `claimed` is a clawback, `adopted` a payout that was imported after a restore, and
    `carried_over` a balance from the shop's previous system.

    `price`, `refunds`, `clawbacks` and `commission` are absent if 0, and negative for a reversal. Over
    `movements` and `neutral_movements`, they add up to the seller's totals for the period.
    """

    TYPE: ClassVar[str] = "statement.reported"
    seller_id: str
    currency: str | None = None
    from_: Annotated[Moment, Field(alias="from")]
    to: Moment
    final: bool
    opening: int
    closing: int
    movements: tuple[Movement, ...]
    neutral_movements: tuple[NeutralMovement, ...] | None = None
    next: str | None = None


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
    """
    `kept` is what the buyer still pays for this part, before commission: ship it while that is above 0.

    Refunds and chargebacks lower `kept`, as do the refunds and the open, lost or ended disputes that notices
    announce. It is 0 while a `dispute.opened` freezes the part, and while a transfer order awaits its money.

    With `awaits_delivery`, it is not released before its `order.delivered`, whatever `release_at` is.

    `delayed_by` is given if an outage or a pause keeps the hold past `release_at`; operators' proposal to
    refund it counts as a pause. It can then be disputed until `delayed_until`, which is absent while the
    pause lasts.
    """

    hold_id: str
    seller_id: str
    state: Literal["held", "frozen", "released", "refunded", "cancelled"]
    amount: int
    refunded: int
    kept: int
    release_at: Moment
    why: Waits | None = None
    awaits_delivery: bool | None = None
    delayed_by: Literal["outage", "pause"] | None = None
    delayed_until: Moment | None = None


class PaymentInstructions(_Part):
    """
    Where the buyer transfers the `amount` that is still due.

    The account has an `iban`, or else an `account_number` with a `bank_code` or `bic`. `qr_text` is the
    content of an EPC QR code, for euros to an IBAN.
    """

    holder: str
    iban: str | None = None
    account_number: str | None = None
    bic: str | None = None
    bank_code: str | None = None
    amount: int
    currency: str
    reference: str
    qr_text: str | None = None


class OrderStatusReported(Answer):
    """An order's state. `why` names what the order is waiting for, and is absent if it is not waiting.

    `surplus` is what a card order's buyer has paid above `amount` and not got back; absent if 0.
    """

    TYPE: ClassVar[str] = "order.status_reported"
    order_id: str
    state: Literal["received", "held", "partly_released", "released", "refunded", "rejected", "cancelled"]
    funded: bool
    amount: int
    currency: str
    holds: tuple[HoldStatus, ...]
    why: Waits | None = None
    payment_instructions: PaymentInstructions | None = None
    surplus: int | None = None


class WithdrawalStatusReported(Answer):
    """A withdrawal's state.

    `why` is a reason code, `paused` or `bank`. `until` is when the withdrawal resumes automatically.
    `bank_reason` is the bank's reason for a failure or return.
    """

    TYPE: ClassVar[str] = "withdrawal.status_reported"
    withdrawal_id: str
    seller_id: str
    amount: int
    currency: str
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
    why: str | None = None
    until: Moment | None = None
    bank_reason: str | None = None


class EventsRepeated(Answer):
    """
    `count` events were republished before this one. `next` is the cursor if there are more.

    `complete_from` is set once history is archived: earlier `order.funded` and `hold.released` are left out.
    """

    TYPE: ClassVar[str] = "events.repeated"
    count: int
    next: str | None = None
    complete_from: Moment | None = None


class QuestionRejected(Answer):
    TYPE: ClassVar[str] = "question.rejected"
    reason: str
    detail: str
