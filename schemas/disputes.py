"""`dispute.opened`, `dispute.resolved` and `refund.requested`: a shop's disputes and refunds."""

from collections.abc import Sequence
from typing import Annotated, ClassVar, Self

from annotated_types import Len
from pydantic import AfterValidator, BeforeValidator, Field, model_validator
from pydantic_core import PydanticCustomError

from schemas.event_data import EventData, Strict
from schemas.fields import MAX_AMOUNT_MINOR, MAX_SPLITS, AmountMinor, ExternalId, JsonArray, OneLine, given
from schemas.handling import Asset, Blocks, Handling, ReplayKind


class RefundPart(Strict):
    """The amount refunded to the buyer from one seller's share, in minor units.

    `fee` is the commission that the shop returns with it. Without one, the commission falls in proportion.
    """

    seller_id: ExternalId
    amount: AmountMinor
    fee: Annotated[
        Annotated[int, Field(strict=True, ge=0, le=MAX_AMOUNT_MINOR)] | None, BeforeValidator(given)
    ] = None

    @model_validator(mode="after")
    def _fee_is_within_the_amount(self) -> Self:
        if self.fee is not None and self.fee > self.amount:
            raise PydanticCustomError("fee", "fee: it exceeds the refunded amount")
        return self


def refuse_repeats(sellers: Sequence[str], field: str) -> None:
    if len(set(sellers)) != len(sellers):
        raise PydanticCustomError("repeat", "{field}: each seller may appear only once", {"field": field})


class DisputeOpened(EventData):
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

    dispute_id: ExternalId
    order_id: ExternalId
    reason: Annotated[OneLine, Len(1, 200)]
    seller_ids: Annotated[
        Annotated[tuple[ExternalId, ...], Len(1, MAX_SPLITS), JsonArray] | None, BeforeValidator(given)
    ] = None

    @model_validator(mode="after")
    def _each_seller_once(self) -> Self:
        refuse_repeats(self.seller_ids or (), "seller_ids")
        return self


def _omit_false(flag: bool | None) -> bool | None:  # noqa: FBT001 - a validator's argument
    """False means the same as an omitted flag, so both have the same content hash."""
    return flag or None


class DisputeResolved(EventData):
    """
    With `new_period`, each disputed hold that keeps money gets a full protection period from now.

    Use it when the real delivery follows a wrong report. `hold.scheduled` has the new `release_at`.
    """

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

    dispute_id: ExternalId
    refunds: Annotated[tuple[RefundPart, ...], Len(0, MAX_SPLITS), JsonArray]
    new_period: Annotated[bool | None, BeforeValidator(given), AfterValidator(_omit_false)] = None

    @model_validator(mode="after")
    def _each_seller_once(self) -> Self:
        refuse_repeats([refund.seller_id for refund in self.refunds], "refunds")
        return self


class RefundRequested(EventData):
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

    refund_id: ExternalId
    order_id: ExternalId
    refunds: Annotated[tuple[RefundPart, ...], Len(1, MAX_SPLITS), JsonArray]

    @model_validator(mode="after")
    def _each_seller_once(self) -> Self:
        refuse_repeats([refund.seller_id for refund in self.refunds], "refunds")
        return self
