"""`bank.statement_closed`: the bank closes an account statement and reports its totals."""

from typing import Annotated, ClassVar

from pydantic import BeforeValidator, Field

from schemas.event_data import EventData
from schemas.fields import Day, ExternalId, SignedMinor, given
from schemas.handling import Handling, ReplayKind
from schemas.shared_fields import StrictCurrency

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
    """The account that the statement covers."""
    statement_id: ExternalId
    """The statement's id, unique for the account."""
    sequence: Annotated[SignedMinor | None, BeforeValidator(given)] = None
    """The bank's number of the statement."""
    from_: Annotated[Day, Field(alias="from")]
    """The first bank day."""
    to: Day
    """The last bank day, which is the statement's date."""
    currency: StrictCurrency
    opening: SignedMinor
    """The opening balance."""
    closing: SignedMinor
    """The closing balance."""
    credits: _Count
    """The sum of the credits with this `statement_id`."""
    debits: _Count
    """The sum of the debits with this `statement_id`."""
    entries: _Count
    """The number of those entries. A split batch counts as its parts."""
