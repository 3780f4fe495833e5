"""Holdfast's answers to questions. Amounts are minor units, of any size and sign."""

from typing import Annotated, ClassVar, Final, Literal

from pydantic import BaseModel, ConfigDict, Field

from schemas.fields import Moment
from schemas.told import OutgoingData

# For so long the same question gets the same answer; everything else that is told is kept for ever.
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
    model_config = ConfigDict(frozen=True, extra="forbid")


class Position(_Part):
    """A link of the hash chain over all postings, and its hash in hexadecimal digits."""

    link: int
    hash: str


class Answer(OutgoingData):
    """`as_of` puts answers in order; every posting up to `position` is in the numbers."""

    # `from` is a word of Python's.
    model_config = ConfigDict(serialize_by_alias=True)

    request_id: str
    event_id: str
    as_of: Moment
    position: Position


class ReportedBalance(_Part):
    seller_id: str
    currency: str
    held: int
    available: int
    in_payout: int
    paid_out: int
    owed: int


class BalanceReported(Answer):
    """What sellers have; `next` is the cursor of the next page, where there is one."""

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
]


class Movement(_Part):
    at: Moment
    kind: MovementKind
    amount: int
    balance: int
    order_id: str | None = None
    withdrawal_id: str | None = None


class StatementReported(Answer):
    """
    What a seller can withdraw, less what is owed: before `from`, each change, and before `to`.

    `final` says that nothing can be added to the period any more. `currency` is missing where the seller
    never had money. A page is of one currency; `next` leads on to the others.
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
]


class HoldStatus(_Part):
    hold_id: str
    seller_id: str
    state: Literal["held", "frozen", "released", "refunded"]
    amount: int
    refunded: int
    release_at: Moment
    why: Waits | None = None


class OrderStatusReported(Answer):
    """How far an order is; `why` says what it waits for, and is missing where it waits for nothing."""

    TYPE: ClassVar[str] = "order.status_reported"
    order_id: str
    state: Literal["received", "held", "partly_released", "released", "refunded", "rejected"]
    funded: bool
    amount: int
    currency: str
    holds: tuple[HoldStatus, ...]
    why: Waits | None = None


class WithdrawalStatusReported(Answer):
    """
    How far a withdrawal is.

    `why` is a reason of the contract, `paused` or `bank`; `until` is when it goes on by itself; `bank_reason`
    is what the bank said of one that failed or came back.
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
    """`count` events were published again before this one; `next` is the cursor where there are more."""

    TYPE: ClassVar[str] = "events.repeated"
    count: int
    next: str | None = None


class QuestionRejected(Answer):
    TYPE: ClassVar[str] = "question.rejected"
    reason: str
    detail: str
