"""`bank.credited`: the bank reports incoming money."""

from typing import Annotated, ClassVar, Final

from annotated_types import Len
from pydantic import BeforeValidator, Field

from schemas.bank_line import BankLine, CreditKind
from schemas.fields import ExternalId, JsonArray, given
from schemas.handling import Blocks, Handling, ReplayKind

MAX_OTHER_REFERENCES: Final = 64
# An order's reference in capitals and without spaces.
OTHER_REFERENCE_PATTERN: Final = r"^[A-Z0-9/?:().,'+-]{1,35}$"

_Reference = Annotated[str, Field(strict=True, pattern=OTHER_REFERENCE_PATTERN)]
_References = Annotated[tuple[_Reference, ...], Len(1, MAX_OTHER_REFERENCES), JsonArray]


class BankCredited(BankLine):
    """A statement entry for incoming money."""

    TYPE: ClassVar[str] = "bank.credited"
    HANDLING: ClassVar[Handling] = Handling(
        queue="payment.bank",
        answers=(),
        reduces=(),
        blocks=(Blocks.CREDITED_ORDERS,),
        keys=(("statement_line",),),
        replay=ReplayKind.INFLOW,
    )

    collection_account: Annotated[ExternalId | None, BeforeValidator(given)] = None
    """The account that the payer named, such as a virtual IBAN. The default is `account`."""
    kind: Annotated[CreditKind | None, Field(strict=False), BeforeValidator(given)] = None
    """Only `payment`, the default, funds an order."""
    # What else the payer may have meant. It can fund an order, so it is content and cannot arrive later.
    other_references: Annotated[_References | None, BeforeValidator(given)] = None
    """What else the payer may have meant, in capitals and without spaces."""
