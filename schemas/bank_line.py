"""Optional fields of credit and debit entries.

They are facts, so their content is never a reason to reject.
"""

from enum import StrEnum
from typing import Annotated, ClassVar, Final

from pydantic import BeforeValidator

from schemas.event_data import EventData
from schemas.fields import (
    AmountMinor,
    Day,
    ExternalId,
    Instant,
    QuotedReference,
    QuotedText,
    given,
)
from schemas.shared_fields import StrictCurrency

# What the id of the credit that offsets a debit adds to the debit's, once operators have assigned that.
OFFSET_SUFFIX: Final = ".a0"


class CreditKind(StrEnum):
    """The reason for a credit."""

    PAYMENT = "payment"
    TRANSFER_RETURN = "transfer_return"
    OWN_TRANSFER = "own_transfer"
    INTEREST = "interest"
    OTHER = "other"


class DebitKind(StrEnum):
    """The reason for a debit."""

    REVERSAL = "reversal"
    TRANSFER = "transfer"
    OWN_TRANSFER = "own_transfer"
    CHARGE = "charge"
    INTEREST = "interest"
    OTHER = "other"


_Id = Annotated[ExternalId | None, BeforeValidator(given)]
_Reference = Annotated[QuotedReference | None, BeforeValidator(given)]


class BankLine(EventData):
    """One statement entry.

    Its content consists of the fields that every bank reports. Fields in `NO_CONTENT` may be absent and
    arrive later under the same `statement_line`; once filled in they never change. The one exception is a
    debit of the kind `other`, which becomes a `reversal` if it gains `takes_back`.
    """

    SUBJECT: ClassVar[str] = "statement_line"
    SCOPE: ClassVar[str | None] = None
    REJECTED: ClassVar[str | None] = None
    NO_CONTENT: ClassVar[frozenset[str]] = frozenset(
        {"account", "text", "end_to_end_id", "entry_reference", "value_date", "statement_id", "kind"}
        | {"counter_account", "collection_account", "takes_back"}
    )

    bank_reference: QuotedReference
    """The payer's reference, which may be empty."""
    amount: AmountMinor
    """The entry's amount, without a sign."""
    currency: StrictCurrency
    booked_at: Instant
    """When the bank booked the entry."""
    statement_line: ExternalId
    """The entry's id, unique at this bank."""
    account: _Id = None
    """The account whose statement has the entry."""
    text: Annotated[QuotedText | None, BeforeValidator(given)] = None
    """The entry's free text."""
    end_to_end_id: _Reference = None
    """The transfer's end-to-end id, which identifies Holdfast's own transfers."""
    entry_reference: _Reference = None
    """The bank's own reference of the entry."""
    value_date: Annotated[Day | None, BeforeValidator(given)] = None
    """The entry's value date."""
    statement_id: _Id = None
    """The `bank.statement_closed` whose totals include the entry."""
    counter_account: _Id = None
    """For an `own_transfer`, the other registered account."""
