"""`dispute.opened`, `dispute.resolved` and `refund.requested`: a shop's disputes and refunds."""

from collections.abc import Sequence
from typing import Annotated, ClassVar, Self

from annotated_types import Len
from pydantic import AfterValidator, BeforeValidator, Field, model_validator
from pydantic_core import PydanticCustomError

from schemas.event_data import EventData, Strict
from schemas.fields import MAX_AMOUNT_MINOR, MAX_SPLITS, AmountMinor, ExternalId, JsonArray, OneLine, given
from schemas.handling import Asset, Blocks, Handling, ReplayKind
from schemas.shared_fields import StrictDisputeId, StrictOrderId, StrictRefundId, StrictSellerId


class RefundPart(Strict):
    """What the buyer gets back from one seller's share."""

    seller_id: StrictSellerId
    amount: AmountMinor
    """What the buyer gets back from this share, including commission."""
    fee: Annotated[
        Annotated[int, Field(strict=True, ge=0, le=MAX_AMOUNT_MINOR)] | None, BeforeValidator(given)
    ] = None
    """The commission that the shop returns with it. Without it, the commission falls in proportion."""

    @model_validator(mode="after")
    def _fee_is_within_the_amount(self) -> Self:
        if self.fee is not None and self.fee > self.amount:
            raise PydanticCustomError("fee", "fee: it exceeds the refunded amount")
        return self


def refuse_repeats(sellers: Sequence[str], field: str) -> None:
    if len(set(sellers)) != len(sellers):
        raise PydanticCustomError("repeat", "{field}: each seller may appear only once", {"field": field})


class DisputeOpened(EventData):
    """A buyer has complained. The sellers' held money is frozen until the dispute is resolved."""

    TYPE: ClassVar[str] = "dispute.opened"
    SCOPE: ClassVar[str | None] = "orders"
    SUBJECT: ClassVar[str] = "dispute_id"
    REJECTED: ClassVar[str | None] = "dispute.rejected"
    HANDLING: ClassVar[Handling] = Handling(
        queue="escrow.dispute",
        answers=("dispute.accepted",),
        reduces=(Asset.HOLD,),
        blocks=(Blocks.ORDER, Blocks.DISPUTE),
        keys=(("dispute_id",),),
        replay=ReplayKind.DISPUTE_OR_REFUND,
    )

    dispute_id: StrictDisputeId
    order_id: StrictOrderId
    reason: Annotated[OneLine, Len(1, 200)]
    """The buyer's complaint, on one line."""
    seller_ids: Annotated[
        Annotated[tuple[ExternalId, ...], Len(1, MAX_SPLITS), JsonArray] | None, BeforeValidator(given)
    ] = None
    """The sellers whose holds are frozen. The default is all."""

    @model_validator(mode="after")
    def _each_seller_once(self) -> Self:
        refuse_repeats(self.seller_ids or (), "seller_ids")
        return self


def _omit_false(flag: bool | None) -> bool | None:  # noqa: FBT001 - a validator's argument
    """False means the same as an omitted flag, so both have the same content hash."""
    return flag or None


class DisputeResolved(EventData):
    """End a dispute, with or without a refund."""

    TYPE: ClassVar[str] = "dispute.resolved"
    SCOPE: ClassVar[str | None] = "orders"
    SUBJECT: ClassVar[str] = "dispute_id"
    REJECTED: ClassVar[str | None] = "dispute.rejected"
    HANDLING: ClassVar[Handling] = Handling(
        queue="escrow.dispute",
        answers=("dispute.accepted",),
        # It refunds only holds that stay frozen until it is processed, so nothing can overtake it.
        reduces=(),
        blocks=(),
        keys=(("dispute_id",),),
        replay=ReplayKind.DISPUTE_OR_REFUND,
    )

    dispute_id: StrictDisputeId
    refunds: Annotated[tuple[RefundPart, ...], Len(0, MAX_SPLITS), JsonArray]
    """What the buyer gets back. Sellers keep the rest, so it may be empty."""
    new_period: Annotated[bool | None, BeforeValidator(given), AfterValidator(_omit_false)] = None
    """
    Gives each disputed hold that keeps money a full protection period from now. Use it when the real delivery
    follows a wrong report. `hold.scheduled` has the new `release_at`.
    """

    @model_validator(mode="after")
    def _each_seller_once(self) -> Self:
        refuse_repeats([refund.seller_id for refund in self.refunds], "refunds")
        return self


class RefundRequested(EventData):
    """Give the buyer back some or all of an order's money."""

    TYPE: ClassVar[str] = "refund.requested"
    SCOPE: ClassVar[str | None] = "orders"
    SUBJECT: ClassVar[str] = "refund_id"
    REJECTED: ClassVar[str | None] = "refund.rejected"
    HANDLING: ClassVar[Handling] = Handling(
        queue="escrow.dispute",
        answers=("refund.accepted",),
        reduces=(Asset.HOLD, Asset.BALANCE),
        blocks=(Blocks.ORDER, Blocks.REFUNDED_SELLERS),
        keys=(("refund_id",),),
        replay=ReplayKind.DISPUTE_OR_REFUND,
    )

    refund_id: StrictRefundId
    order_id: StrictOrderId
    refunds: Annotated[tuple[RefundPart, ...], Len(1, MAX_SPLITS), JsonArray]
    """What the buyer gets back, for each seller."""

    @model_validator(mode="after")
    def _each_seller_once(self) -> Self:
        refuse_repeats([refund.seller_id for refund in self.refunds], "refunds")
        return self
