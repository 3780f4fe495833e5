"""`bank.debited`: the bank reports outgoing money, most often the reversal of a credit."""

from typing import Annotated, ClassVar

from annotated_types import Len
from pydantic import BeforeValidator, Field

from schemas.bank_line import BankLine, DebitKind
from schemas.fields import ExternalId, OneLine, given
from schemas.handling import Asset, Blocks, Handling, ReplayKind


class BankDebited(BankLine):
    """A statement entry for outgoing money."""

    TYPE: ClassVar[str] = "bank.debited"
    HANDLING: ClassVar[Handling] = Handling(
        queue="payment.bank",
        answers=(),
        reduces=(Asset.HOLD, Asset.BALANCE, Asset.REFUND),
        blocks=(Blocks.DEBITED_ORDERS,),
        keys=(("statement_line",),),
        replay=ReplayKind.DEBIT_OR_SETTLEMENT,
    )

    reason: Annotated[OneLine, Len(1, 200)]
    """The bank's reason for the debit."""
    kind: Annotated[DebitKind | None, Field(strict=False), BeforeValidator(given)] = None
    """Only `reversal`, the default, reverses a credit."""
    takes_back: Annotated[ExternalId | None, BeforeValidator(given)] = None
    """The `statement_line` of the reversed credit, at the same bank and account."""
