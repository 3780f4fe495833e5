"""`bank.credited`: the bank reports incoming money."""

from typing import Annotated, ClassVar

from pydantic import BeforeValidator, Field

from schemas.bank_line import BankLine, CreditKind
from schemas.fields import ExternalId, given
from schemas.handling import Blocks, Handling, ReplayKind


class BankCredited(BankLine):
    """One statement entry. `statement_line` is unique per bank."""

    TYPE: ClassVar[str] = "bank.credited"
    HANDLING: ClassVar[Handling] = Handling(
        queue="payment.bank",
        answers=(),
        reduces=(),
        blocks=(Blocks.CREDITED_ORDERS,),
        replay=ReplayKind.INFLOW,
    )

    # The account that the payer named, such as a virtual IBAN; `account` where the bank names none.
    collection_account: Annotated[ExternalId | None, BeforeValidator(given)] = None
    kind: Annotated[CreditKind | None, Field(strict=False), BeforeValidator(given)] = None
