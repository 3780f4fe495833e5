"""`provider.settled`: the bank connector publishes one part of a payment provider's settlement report."""

from enum import StrEnum
from typing import Annotated, ClassVar, Final, Self

from annotated_types import Len
from pydantic import BeforeValidator, Field, model_validator
from pydantic_core import PydanticCustomError

from schemas.event_data import EventData, Strict
from schemas.fields import (
    MAX_AMOUNT_MINOR,
    ExternalId,
    JsonArray,
    OwnerId,
    ProviderReference,
    given,
)
from schemas.handling import Asset, Blocks, Handling, ReplayKind
from schemas.shared_fields import StrictCurrency

# With the longest ids and references, a part stays below the size limit of an event.
MAX_LINES_PER_PART: Final = 64
MAX_SETTLEMENT_LINES: Final = 1_000_000

_Signed = Annotated[int, Field(strict=True, ge=-MAX_AMOUNT_MINOR, le=MAX_AMOUNT_MINOR)]


class ReportFormat(StrEnum):
    """The layout of a provider's report."""

    STRIPE = "stripe"
    ADYEN = "adyen"
    GENERIC = "generic"


class LineKind(StrEnum):
    """The reason for a line of a report."""

    PAYMENT = "payment"
    CAPTURE_REVERSAL = "capture_reversal"  # the provider takes back a payment that it had reported
    REFUND = "refund"
    REFUND_REVERSAL = "refund_reversal"  # a refund failed, and the provider returns its amount
    CHARGEBACK = "chargeback"
    CHARGEBACK_REVERSAL = "chargeback_reversal"
    FEE = "fee"
    RESERVE = "reserve"
    OTHER = "other"


# The kinds that concern an order, with the sign of their gross amount. Each is followed by its reversal.
SIGN_OF_KIND: Final = {
    LineKind.PAYMENT: 1,
    LineKind.CAPTURE_REVERSAL: -1,
    LineKind.CHARGEBACK: -1,
    LineKind.CHARGEBACK_REVERSAL: 1,
    LineKind.REFUND: -1,
    LineKind.REFUND_REVERSAL: 1,
}


class SettlementLine(Strict):
    """One row of a settlement report."""

    line_id: ProviderReference
    """The row's id, unique in the settlement."""
    kind: Annotated[LineKind, Field(strict=False)]
    """What the row reports."""
    reference: Annotated[ProviderReference | None, BeforeValidator(given)] = None
    """The `provider_reference` of the order that the row concerns."""
    gross: _Signed
    """The amount before the provider's fee."""
    fee: _Signed
    """The provider's fee."""
    net: _Signed
    """`gross` less `fee`. It is negative if the provider keeps money."""

    @model_validator(mode="after")
    def _amounts_agree(self) -> Self:
        if self.gross - self.fee != self.net:
            raise PydanticCustomError("net", "net: it should be gross less fee")
        if SIGN_OF_KIND.get(self.kind) == 1 and self.gross <= 0:
            raise PydanticCustomError("gross", "gross: it should be positive for this kind")
        if SIGN_OF_KIND.get(self.kind) == -1 and self.gross >= 0:
            raise PydanticCustomError("gross", "gross: it should be negative for this kind")
        return self


class ProviderSettled(EventData):
    """Up to 64 lines of a settlement. Every part repeats the totals, so parts may arrive in any order.

    The settlement counts once it has `line_count` lines, their net amounts add up to `net`, and a bank entry
    of that amount is found.
    """

    TYPE: ClassVar[str] = "provider.settled"
    SUBJECT: ClassVar[str] = "settlement_id"
    SCOPE: ClassVar[str | None] = None
    REJECTED: ClassVar[str | None] = None
    HANDLING: ClassVar[Handling] = Handling(
        queue="payment.bank",
        answers=(),
        reduces=(Asset.HOLD, Asset.BALANCE, Asset.REFUND),
        blocks=(Blocks.REPORTED_ORDERS,),
        keys=(),
        replay=ReplayKind.DEBIT_OR_SETTLEMENT,
    )

    provider: OwnerId
    """The provider's registered name."""
    format: Annotated[ReportFormat, Field(strict=False)]
    """The layout of the report."""
    settlement_id: ExternalId
    """The provider's id of the settlement."""
    currency: StrictCurrency
    net: _Signed
    """The whole settlement's net amount."""
    line_count: Annotated[int, Field(strict=True, ge=1, le=MAX_SETTLEMENT_LINES)]
    """The number of rows in the whole settlement."""
    digest: Annotated[str, Field(strict=True, pattern=r"^[0-9a-f]{64}$")]
    """The SHA-256 of all rows, which keeps the parts of two different reports apart."""
    lines: Annotated[tuple[SettlementLine, ...], Len(1, MAX_LINES_PER_PART), JsonArray]
    """This part's rows."""

    @model_validator(mode="after")
    def _lines_are_distinct(self) -> Self:
        if len({line.line_id for line in self.lines}) != len(self.lines):
            raise PydanticCustomError("lines", "lines: each line_id may appear only once")
        if len(self.lines) > self.line_count:
            raise PydanticCustomError("lines", "lines: there are more than line_count")
        return self
