"""`credit.requested`: a shop pays a seller from its platform balance."""

from typing import Annotated, ClassVar

from annotated_types import Len

from schemas.event_data import EventData
from schemas.fields import AmountMinor, OneLine
from schemas.handling import Handling, ReplayKind
from schemas.shared_fields import StrictCreditId, StrictCurrency, StrictSellerId


class CreditRequested(EventData):
    """Move `amount` from the platform balance to a seller. It repays the seller's debt first."""

    TYPE: ClassVar[str] = "credit.requested"
    SCOPE: ClassVar[str | None] = "orders"
    SUBJECT: ClassVar[str] = "credit_id"
    REJECTED: ClassVar[str | None] = "credit.rejected"
    HANDLING: ClassVar[Handling] = Handling(
        queue="escrow.dispute",
        answers=("credit.accepted",),
        # It spends only what is payable when it is processed, so whatever overtakes it loses nothing.
        reduces=(),
        blocks=(),
        # Its cover is the commission of the holds that were released by then.
        keys=(("credit_id",),),
        replay=ReplayKind.DISPUTE_OR_REFUND,
    )

    credit_id: StrictCreditId
    seller_id: StrictSellerId
    amount: AmountMinor
    """What the seller gets."""
    currency: StrictCurrency
    reason: Annotated[OneLine, Len(1, 200)]
    """Why the seller is credited, on one line."""
