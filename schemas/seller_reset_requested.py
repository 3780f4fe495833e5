"""`seller.reset_requested`: a seller has forgotten the withdrawal password."""

from typing import ClassVar

from schemas.event_data import EventData
from schemas.handling import Handling, ReplayKind
from schemas.shared_fields import StrictSellerId


class SellerResetRequested(EventData):
    """Ask operators to reset a seller's password. The password, the lockout and payouts stay as they are."""

    TYPE: ClassVar[str] = "seller.reset_requested"
    SCOPE: ClassVar[str | None] = "sellers"
    AGENT: ClassVar[bool] = True
    SUBJECT: ClassVar[str] = "seller_id"
    REJECTED: ClassVar[str | None] = "seller.rejected"
    HANDLING: ClassVar[Handling] = Handling(
        queue="payout.seller",
        answers=("seller.reset_pending",),
        reduces=(),
        blocks=(),
        keys=(),
        replay=ReplayKind.FACT,
    )

    seller_id: StrictSellerId
