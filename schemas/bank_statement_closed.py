"""`bank.statement_closed`: the bank closes an account statement and reports its totals."""

from typing import Annotated, ClassVar

from pydantic import BeforeValidator, Field

from schemas.event_data import EventData
from schemas.fields import CurrencyCode, Day, ExternalId, SignedMinor, given
from schemas.handling import Handling, ReplayKind

_Count = Annotated[int, Field(strict=True, ge=0, le=10**18)]


class BankStatementClosed(EventData):
    """A statement of one account, whose entries refer to it by `statement_id`.

    It may arrive before its entries, and closes once all of them have arrived.
    """

    TYPE: ClassVar[str] = "bank.statement_closed"
    SUBJECT: ClassVar[str] = "statement_id"
    SCOPE: ClassVar[str | None] = None
    REJECTED: ClassVar[str | None] = None
    HANDLING: ClassVar[Handling] = Handling(
        queue="payment.bank",
        answers=(),
        reduces=(),
        blocks=(),
        keys=(("account", "statement_id"),),
        replay=ReplayKind.FACT,
    )

    account: ExternalId
    statement_id: ExternalId
    sequence: Annotated[SignedMinor | None, BeforeValidator(given)] = None
    # Bank days, inclusive; the statement is dated on the last.
    from_: Annotated[Day, Field(alias="from")]
    to: Day
    currency: CurrencyCode
    opening: SignedMinor
    closing: SignedMinor
    # Totals of the entries published with this `statement_id`.
    credits: _Count
    debits: _Count
    entries: _Count
