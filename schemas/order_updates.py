"""`order.delivered`, `order.postponed` and `order.cancelled`: what a shop reports after `order.paid`."""

from typing import Annotated, ClassVar, Self

from annotated_types import Len
from pydantic import BeforeValidator, model_validator

from schemas.disputes import refuse_repeats
from schemas.event_data import EventData
from schemas.fields import MAX_SPLITS, ExternalId, Instant, JsonArray, given
from schemas.handling import Asset, Blocks, Handling, ReplayKind
from schemas.shared_fields import StrictOrderId


class OrderDelivered(EventData):
    """The buyer has received all the goods of `seller_ids`."""

    TYPE: ClassVar[str] = "order.delivered"
    SCOPE: ClassVar[str | None] = "orders"
    SUBJECT: ClassVar[str] = "order_id"
    REJECTED: ClassVar[str | None] = "delivery.rejected"
    HANDLING: ClassVar[Handling] = Handling(
        queue="escrow.dispute",
        answers=("hold.scheduled",),
        reduces=(Asset.HOLD,),
        blocks=(Blocks.POSTPONED_ORDER,),
        keys=(),
        replay=ReplayKind.FACT,
    )

    order_id: StrictOrderId
    seller_ids: Annotated[
        Annotated[tuple[ExternalId, ...], Len(1, MAX_SPLITS), JsonArray] | None, BeforeValidator(given)
    ] = None
    """The sellers whose goods have arrived. The default is all."""

    @model_validator(mode="after")
    def _each_seller_once(self) -> Self:
        refuse_repeats(self.seller_ids or (), "seller_ids")
        return self


class OrderPostponed(EventData):
    """The goods of `seller_ids` will arrive later: a pre-order, or a delay."""

    TYPE: ClassVar[str] = "order.postponed"
    SCOPE: ClassVar[str | None] = "orders"
    SUBJECT: ClassVar[str] = "order_id"
    REJECTED: ClassVar[str | None] = "postponement.rejected"
    HANDLING: ClassVar[Handling] = Handling(
        queue="escrow.dispute",
        answers=("postponement.accepted",),
        reduces=(Asset.HOLD,),
        blocks=(Blocks.ORDER, Blocks.POSTPONEMENT),
        keys=(),
        replay=ReplayKind.DISPUTE_OR_REFUND,
    )

    order_id: StrictOrderId
    deliver_by: Instant
    """The new deadline of the delivery. A deadline only moves later."""
    seller_ids: Annotated[
        Annotated[tuple[ExternalId, ...], Len(1, MAX_SPLITS), JsonArray] | None, BeforeValidator(given)
    ] = None
    """The sellers whose goods arrive later. The default is all."""

    @model_validator(mode="after")
    def _each_seller_once(self) -> Self:
        refuse_repeats(self.seller_ids or (), "seller_ids")
        return self


class OrderCancelled(EventData):
    """The order will never be paid, or not again after its whole payment was reversed."""

    TYPE: ClassVar[str] = "order.cancelled"
    SCOPE: ClassVar[str | None] = "orders"
    SUBJECT: ClassVar[str] = "order_id"
    REJECTED: ClassVar[str | None] = "cancellation.rejected"
    HANDLING: ClassVar[Handling] = Handling(
        queue="escrow.dispute",
        answers=("order.closed",),
        reduces=(Asset.HOLD,),
        blocks=(Blocks.ORDER,),
        keys=(),
        replay=ReplayKind.DISPUTE_OR_REFUND,
    )

    order_id: StrictOrderId
