"""The simulated bank's HTTP requests other than transfers: bookings and behaviour rules."""

from enum import StrEnum
from typing import Annotated

from annotated_types import Len
from pydantic import Field, TypeAdapter

from schemas.bank_line import CreditKind, DebitKind
from schemas.event_data import Strict
from schemas.fields import AmountMinor, CurrencyCode, ExternalId, OneLine, QuotedReference, QuotedText
from schemas.provider_settled import ProviderSettled

# Text that the bank stores with an Idempotency-Key, and returns with its booking.
NOTE_HEADER = "booking-note"
MAX_LINES = 10_000
_MAX_DELAY_SECONDS = 30 * 86_400

# The bank's codes are ISO 20022's: closed account, blocked account, and a debit on the debtor's request.
ACCOUNT_CLOSED = "AC04"
ACCOUNT_BLOCKED = "AC06"
REFUND_REQUESTED = "MD06"

ReasonCode = Annotated[OneLine, Len(1, 35)]


class Behaviour(StrEnum):
    """How the bank treats an incoming transfer."""

    SETTLE = "settle"
    REJECT = "reject"
    LATE = "late"
    TIME_OUT_AFTER_ACCEPTING = "time_out_after_accepting"
    RETURN_AFTER_SETTLING = "return_after_settling"


class BehaviourRequest(Strict):
    """A rule for how the simulated bank treats transfers to one destination, or by default.

    `destination` is a destination_id, an IBAN or an account number; without it the rule is the default.
    """

    behaviour: Behaviour
    destination: Annotated[OneLine, Len(1, 64)] | None = None
    delay_seconds: Annotated[float, Field(ge=0, le=_MAX_DELAY_SECONDS, strict=False)] = 2.0
    reason: ReasonCode | None = None
    # The most that a return brings back; the full amount if unset.
    returned_amount: AmountMinor | None = None

    @property
    def reason_code(self) -> str:
        return self.reason or (ACCOUNT_CLOSED if self.behaviour is Behaviour.REJECT else ACCOUNT_BLOCKED)


class CreditRequest(Strict):
    bank_reference: QuotedReference
    amount: AmountMinor
    currency: CurrencyCode
    account: ExternalId | None = None
    text: QuotedText | None = None
    end_to_end_id: QuotedReference | None = None
    collection_account: ExternalId | None = None
    counter_account: ExternalId | None = None
    kind: Annotated[CreditKind | None, Field(strict=False)] = None


class DebitRequest(Strict):
    bank_reference: QuotedReference
    amount: AmountMinor
    currency: CurrencyCode
    reason: Annotated[OneLine, Len(1, 200)] = REFUND_REQUESTED
    account: ExternalId | None = None
    text: QuotedText | None = None
    end_to_end_id: QuotedReference | None = None
    kind: Annotated[DebitKind | None, Field(strict=False)] = None
    counter_account: ExternalId | None = None
    # The statement line of the credit to reverse.
    takes_back: ExternalId | None = None

    @property
    def takes_a_credit_back(self) -> bool:
        return self.kind in {None, DebitKind.REVERSAL}


class SettlementRequest(Strict):
    """A card provider's whole report, and the account that its net amount is booked on."""

    report: ProviderSettled
    account: ExternalId | None = None


class StatementRequest(Strict):
    """A request to close an account's statements; `currency` applies if the account has no lines yet."""

    account: ExternalId
    currency: CurrencyCode = "EUR"


CREDITS: TypeAdapter[list[CreditRequest]] = TypeAdapter(Annotated[list[CreditRequest], Len(1, MAX_LINES)])
DEBITS: TypeAdapter[list[DebitRequest]] = TypeAdapter(Annotated[list[DebitRequest], Len(1, MAX_LINES)])
BEHAVIOUR: TypeAdapter[BehaviourRequest] = TypeAdapter(BehaviourRequest)
SETTLEMENT: TypeAdapter[SettlementRequest] = TypeAdapter(SettlementRequest)
STATEMENT: TypeAdapter[StatementRequest] = TypeAdapter(StatementRequest)
