"""`seller.enrolled`: a seller gets a withdrawal password and a destination, or one more destination."""

import re
from typing import Annotated, ClassVar, Literal

from annotated_types import Len
from pydantic import AfterValidator, BeforeValidator, Field
from pydantic_core import PydanticCustomError
lazy from schwifty import IBAN
lazy from schwifty.exceptions import SchwiftyException

from schemas.bank_numbers import STRICT_BIC
from schemas.countries import COUNTRIES
from schemas.event_data import EventData, Strict
from schemas.fields import (
    NewPasskey,
    OneLine,
    PasskeySignature,
    Password,
    SealedToken,
    given,
)
from schemas.handling import Asset, Blocks, Handling, ReplayKind
from schemas.postal_address import Country, PostalAddress
from schemas.shared_fields import SealingEventId, StrictDestinationId, StrictSellerId, StrictShopId
from schemas.unicode_text import is_nameable

# An IBAN as people write it. schwifty would also swallow line breaks and other space.
_IBAN_TEXT = re.compile(r"[A-Za-z0-9 ]+")


def _valid_iban(text: str) -> str:
    if _IBAN_TEXT.fullmatch(text) is not None:
        try:
            return str(IBAN(text).compact)
        except SchwiftyException, ValueError:
            pass  # its message contains the account, so it must not become our error's context
    raise PydanticCustomError("iban", "Input should be a valid IBAN")


def _valid_bic(text: str) -> str:
    if not (STRICT_BIC.fullmatch(text) and text[4:6].upper() in COUNTRIES):
        raise PydanticCustomError("bic", "Input should be a BIC of 8 or 11 characters")
    return text.upper()


def _nameable(text: str) -> str:
    if not is_nameable(text):
        raise PydanticCustomError(
            "name",
            ("Input should be a name that banks accept: letters or digits, no emoji or invisible characters"),
        )
    return text


HolderName = Annotated[OneLine, Len(1, 140), AfterValidator(_nameable)]  # ISO 20022's Max140Text
# A destination without an optional field serialises to the same bytes as in earlier releases, whose stored
# destinations are compared with it.
_OMITTED_IF_ABSENT = Field(exclude_if=lambda value: value is None)
# Banks may require these for payments outside the EEA or SEPA.
HolderAddress = Annotated[PostalAddress | None, _OMITTED_IF_ABSENT]
AccountType = Annotated[Literal["checking", "savings"] | None, _OMITTED_IF_ABSENT]
_Bic = Annotated[str, Field(strict=True, max_length=11), AfterValidator(_valid_bic)]


class IbanDestination(Strict):
    type: Literal["iban"]
    """The kind of account."""
    iban: Annotated[str, Field(strict=True, max_length=50, repr=False), AfterValidator(_valid_iban)]
    """The IBAN, which may have spaces."""
    holder_name: HolderName
    """The account holder's name."""
    address: HolderAddress = None
    """The holder's address, which banks require for payments outside the EEA or SEPA."""
    bic: Annotated[_Bic | None, _OMITTED_IF_ABSENT] = None
    """The BIC of the holder's bank, which some payments require."""
    account_type: AccountType = None
    """The type of account, which some payments require."""


class BankAccountDestination(Strict):
    type: Literal["bank_account"]
    """The kind of account."""
    country: Country
    """The ISO 3166-1 code of the bank's country."""
    bank_code: Annotated[str, Field(strict=True, pattern=r"^[A-Za-z0-9][A-Za-z0-9-]{0,34}$")]
    """The bank's national code, or its BIC."""
    account_number: Annotated[str, Field(strict=True, pattern=r"^[A-Za-z0-9][A-Za-z0-9-]{0,33}$", repr=False)]
    """The account's number at that bank."""
    holder_name: HolderName
    """The account holder's name."""
    address: HolderAddress = None
    """The holder's address, which banks require for payments outside the EEA or SEPA."""
    account_type: AccountType = None
    """The type of account, which some payments require."""


def _known_type(value: object) -> object:
    # Pydantic's own message for an unknown type would reveal the sealed value.
    if not isinstance(value, dict) or value.get("type") not in ("iban", "bank_account"):
        raise PydanticCustomError("destination_type", "Input should have the type iban or bank_account")
    return value


Destination = Annotated[
    IbanDestination | BankAccountDestination, Field(discriminator="type"), BeforeValidator(_known_type)
]


class SellerEnrolled(EventData):
    """Set a seller's withdrawal password and first bank account, or add an account with that password."""

    TYPE: ClassVar[str] = "seller.enrolled"
    SCOPE: ClassVar[str | None] = "sellers"
    AGENT: ClassVar[bool] = True
    SUBJECT: ClassVar[str] = "seller_id"
    REJECTED: ClassVar[str | None] = "seller.rejected"
    HANDLING: ClassVar[Handling] = Handling(
        queue="payout.seller",
        answers=("seller.accepted",),
        # After a reset, an enrolment replaces the password.
        reduces=(Asset.CREDENTIALS,),
        blocks=(Blocks.SELLER,),
        keys=(("seller_id",),),
        replay=ReplayKind.FACT,
    )

    seller_id: StrictSellerId
    destination_id: StrictDestinationId
    sealed: SealedToken
    passkey_signature: PasskeySignature = None


class SealedEnrolment(Strict):
    """Inside `sealed`; fields that also appear outside must be equal."""

    shop_id: StrictShopId
    event_id: SealingEventId
    seller_id: StrictSellerId
    destination_id: StrictDestinationId
    password: Password
    destination: Destination
    """The bank account. It never changes; to correct it, enrol another `destination_id`."""
    new_passkey: Annotated[NewPasskey | None, BeforeValidator(given)] = None
