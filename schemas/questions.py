"""A platform's queries: balances, a statement, the state of an order or withdrawal, and event replay."""

from datetime import timedelta
from typing import Annotated, ClassVar, Final, Self

from annotated_types import Len
from pydantic import BeforeValidator, Field, model_validator
from pydantic_core import PydanticCustomError

from schemas.event_data import ANY_SCOPE, EventData
from schemas.fields import CurrencyCode, ExternalId, Instant, JsonArray, given
from schemas.handling import Handling
from schemas.shared_fields import StrictOrderId, StrictRequestId, StrictSellerId, StrictWithdrawalId

MAX_STATEMENT_DAYS: Final = 400
MAX_TYPES: Final = 64
MAX_CURSOR_LENGTH: Final = 1_024

Cursor = Annotated[
    str,
    Field(
        strict=True,
        pattern=r"^[A-Za-z0-9_-]+$",
        max_length=MAX_CURSOR_LENGTH,
        description="The previous answer's `next`.",
    ),
]
_GivenId = Annotated[ExternalId | None, BeforeValidator(given)]
_GivenCurrency = Annotated[CurrencyCode | None, BeforeValidator(given)]
_GivenInstant = Annotated[Instant | None, BeforeValidator(given)]
_GivenCursor = Annotated[Cursor | None, BeforeValidator(given)]


class Question(EventData):
    """A query changes nothing; its reply carries `request_id`."""

    SUBJECT: ClassVar[str] = "request_id"
    REJECTED: ClassVar[str | None] = "question.rejected"

    request_id: StrictRequestId


class BalanceRequested(Question):
    """The balances of one seller, or of all the shop's sellers in pages; current or at a past time."""

    TYPE: ClassVar[str] = "balance.requested"
    SCOPE: ClassVar[str | None] = "sellers"
    HANDLING: ClassVar[Handling] = Handling(
        queue="query.question", answers=("balance.reported",), reduces=(), blocks=(), keys=(), replay=None
    )

    seller_id: _GivenId = None
    """Only this seller. The default is all."""
    currency: _GivenCurrency = None
    """Only this currency. The default is all."""
    as_of: _GivenInstant = None
    """A past time for which to report. The default is now."""
    cursor: _GivenCursor = None


class StatementRequested(Question):
    """Every movement of a seller's withdrawable balance in a period."""

    TYPE: ClassVar[str] = "statement.requested"
    SCOPE: ClassVar[str | None] = "sellers"
    HANDLING: ClassVar[Handling] = Handling(
        queue="query.question", answers=("statement.reported",), reduces=(), blocks=(), keys=(), replay=None
    )

    seller_id: StrictSellerId
    from_: Annotated[Instant, Field(alias="from")]
    """The start of the period."""
    to: Instant
    """The first moment after the period."""
    currency: _GivenCurrency = None
    """Only this currency. Without it, each currency has its own pages."""
    cursor: _GivenCursor = None

    @model_validator(mode="after")
    def _is_a_period(self) -> Self:
        if self.to <= self.from_:
            raise PydanticCustomError("period", "to: must be later than from")
        if self.to - self.from_ > timedelta(days=MAX_STATEMENT_DAYS):
            raise PydanticCustomError(
                "period", "to: at most {days} days after from", {"days": MAX_STATEMENT_DAYS}
            )
        return self


class OrderStatusRequested(Question):
    """Request an order's state and what it is waiting for."""

    TYPE: ClassVar[str] = "order.status_requested"
    SCOPE: ClassVar[str | None] = "orders"
    HANDLING: ClassVar[Handling] = Handling(
        queue="query.question",
        answers=("order.status_reported",),
        reduces=(),
        blocks=(),
        keys=(),
        replay=None,
    )

    order_id: StrictOrderId


class WithdrawalStatusRequested(Question):
    """Request a withdrawal's state and what it is waiting for."""

    TYPE: ClassVar[str] = "withdrawal.status_requested"
    SCOPE: ClassVar[str | None] = "sellers"
    HANDLING: ClassVar[Handling] = Handling(
        queue="query.question",
        answers=("withdrawal.status_reported",),
        reduces=(),
        blocks=(),
        keys=(),
        replay=None,
    )

    withdrawal_id: StrictWithdrawalId


class EventsRequested(Question):
    """
    Republish the shop's events since a given time, with unchanged ids, to recover lost ones.

    One request republishes up to 10,000, oldest first and without answers to queries. It scans at most
    50,000, so follow `next` in `events.repeated` even if `count` is 0.
    """

    TYPE: ClassVar[str] = "events.requested"
    SCOPE: ClassVar[str | None] = ANY_SCOPE
    HANDLING: ClassVar[Handling] = Handling(
        queue="query.question", answers=("events.repeated",), reduces=(), blocks=(), keys=(), replay=None
    )

    since: Instant
    """The time of the earliest event."""
    until: _GivenInstant = None
    """The end of the period. The default is now."""
    types: Annotated[
        Annotated[tuple[ExternalId, ...], Len(1, MAX_TYPES), JsonArray] | None, BeforeValidator(given)
    ] = None
    """Only these event types. The default is all."""
    cursor: _GivenCursor = None
