"""The HTTP request models that all bank connectors share, their validation and their error responses."""

import hashlib
from http import HTTPStatus
from typing import Annotated, Any, Literal

from pydantic import Field, TypeAdapter, ValidationError

from schemas.event_data import Strict
from schemas.fields import AmountMinor, BankReference, CurrencyCode, ExternalId, OwnerId, QuotedReference
from schemas.postal_address import PostalAddress
from schemas.seller_enrolled import BankAccountDestination, IbanDestination

MAX_BODY_BYTES = 8 * 1024 * 1024

# ISO 20022's Max35Text, in the characters that every payment system takes.
EndToEndId = BankReference


class ReturnOfCredit(Strict):
    """The destination of a refund: the account that the credit came from."""

    type: Literal["return_of_credit"]
    bank_reference: QuotedReference
    bank_id: OwnerId | None = None
    statement_line: ExternalId | None = None
    account: ExternalId | None = None
    credit_amount: AmountMinor | None = None


class TransferRequest(Strict):
    end_to_end_id: EndToEndId
    amount: AmountMinor
    currency: CurrencyCode
    destination_id: ExternalId
    destination: Annotated[
        IbanDestination | BankAccountDestination | ReturnOfCredit, Field(discriminator="type")
    ]
    # The operating account to debit; optional if there is only one.
    from_account: ExternalId | None = None
    # The payee's address, which banks require for payments that leave the European Economic Area or SEPA.
    creditor_address: PostalAddress | None = None

    def content_hash(self) -> str:
        """Return the SHA-256 of the fields; a repeated request has the same hash."""
        return hashlib.sha256(self.model_dump_json(exclude_none=True).encode()).hexdigest()

    @property
    def destination_names(self) -> tuple[str, ...]:
        """The keys that a behaviour rule can match: the client's `destination_id`, and the account."""
        match self.destination:
            case IbanDestination(iban=account) | BankAccountDestination(account_number=account):
                return self.destination_id, account
            case ReturnOfCredit(bank_reference=reference):
                return self.destination_id, reference


class PayeeQuery(Strict):
    """Asks which of these IBANs or account numbers a transfer has paid."""

    end_to_end_id: EndToEndId
    accounts: list[str]


class RequestRefused(Exception):
    """The bank rejected the request."""

    def __init__(self, status: HTTPStatus, error: str, reason: str, **facts: str) -> None:
        super().__init__(f"{error}: {reason}")
        self.status = status
        self.body = {"error": error, "reason": reason, **facts}


TRANSFER: TypeAdapter[TransferRequest] = TypeAdapter(TransferRequest)
PAYEE_QUERY: TypeAdapter[PayeeQuery] = TypeAdapter(PayeeQuery)


def read_request[RequestT](kind: TypeAdapter[RequestT], body: bytes) -> RequestT:
    """
    Read a request's JSON.

    Raises:
        RequestRefused: 400; names the field and says what is wrong with it.
    """
    try:
        return kind.validate_json(body)
    except ValidationError as error:
        problem: Any = error.errors(include_input=False, include_url=False)[0]
        field = ".".join(str(part) for part in problem["loc"]) or "body"
        raise invalid(field, problem["msg"]) from None


def invalid(field: str, reason: str) -> RequestRefused:
    return RequestRefused(HTTPStatus.BAD_REQUEST, "invalid_request", reason, field=field)


def conflicting_duplicate(end_to_end_id: str) -> RequestRefused:
    return RequestRefused(
        HTTPStatus.UNPROCESSABLE_ENTITY,
        "conflicting_duplicate",
        "this end_to_end_id belongs to a transfer with different content",
        end_to_end_id=end_to_end_id,
    )


def in_doubt(end_to_end_id: str) -> RequestRefused:
    return RequestRefused(
        HTTPStatus.SERVICE_UNAVAILABLE,
        "in_doubt",
        "a payment with this end_to_end_id may have been sent before a data loss",
        end_to_end_id=end_to_end_id,
    )


def never_seen(end_to_end_id: str) -> RequestRefused:
    return RequestRefused(
        HTTPStatus.NOT_FOUND,
        "never_seen",
        "no transfer has this end_to_end_id",
        end_to_end_id=end_to_end_id,
    )
