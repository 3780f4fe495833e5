"""`loss.assigned` and `loss.withdrawn`: which sellers bear a refund or chargeback of a card order."""

from typing import Annotated, ClassVar, Self

from annotated_types import Len
from pydantic import model_validator

from schemas.disputes import refuse_repeats
from schemas.event_data import EventData, Strict
from schemas.fields import MAX_SPLITS, AmountMinor, JsonArray
from schemas.handling import Asset, Blocks, Handling, ReplayKind
from schemas.shared_fields import StrictLossId, StrictOrderId, StrictSellerId


class LossShare(Strict):
    """One seller's part of a card loss."""

    seller_id: StrictSellerId
    amount: AmountMinor
    """The most that this seller bears, before commission."""


class LossAssigned(EventData):
    """The sellers in `shares` bear what the provider deducts from a card order beyond its refunds.

    Ordinarily, give `shares` in `notice.reported` instead. If an assignment comes before the first notice of
    the case with its id, all notices of that case are ignored.
    """

    TYPE: ClassVar[str] = "loss.assigned"
    SCOPE: ClassVar[str | None] = "orders"
    SUBJECT: ClassVar[str] = "loss_id"
    REJECTED: ClassVar[str | None] = "loss.rejected"
    HANDLING: ClassVar[Handling] = Handling(
        queue="escrow.dispute",
        answers=("loss.accepted",),
        reduces=(Asset.HOLD, Asset.BALANCE),
        blocks=(Blocks.ORDER, Blocks.ORDER_SELLERS),
        keys=(("order_id", "loss_id"),),
        replay=ReplayKind.DISPUTE_OR_REFUND,
    )

    loss_id: StrictLossId
    order_id: StrictOrderId
    shares: Annotated[tuple[LossShare, ...], Len(1, MAX_SPLITS), JsonArray]
    """The sellers who bear the loss."""

    @model_validator(mode="after")
    def _each_seller_once(self) -> Self:
        refuse_repeats([share.seller_id for share in self.shares], "shares")
        return self


class LossWithdrawn(EventData):
    """The dispute is won, or the assignment was a mistake. Its shares now come after those not withdrawn."""

    TYPE: ClassVar[str] = "loss.withdrawn"
    SCOPE: ClassVar[str | None] = "orders"
    SUBJECT: ClassVar[str] = "loss_id"
    REJECTED: ClassVar[str | None] = "loss.rejected"
    HANDLING: ClassVar[Handling] = LossAssigned.HANDLING

    loss_id: StrictLossId
    order_id: StrictOrderId
