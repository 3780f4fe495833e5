"""`order.paid`: the shop reports that a buyer has paid for an order."""

import json
from typing import Annotated, ClassVar, Self

from annotated_types import Len
from pydantic import BeforeValidator, Field, model_validator
from pydantic_core import PydanticCustomError

from schemas.event_data import EventData, Strict
from schemas.fields import (
    MAX_AMOUNT_MINOR,
    MAX_SPLITS,
    AmountMinor,
    BankReference,
    Instant,
    JsonArray,
    OwnerId,
    ProtectionDays,
    ProviderReference,
    given,
)
from schemas.handling import Blocks, Handling, ReplayKind
from schemas.shared_fields import StrictBuyerId, StrictCurrency, StrictOrderId, StrictSellerId


class Split(Strict):
    """One seller's share of an order."""

    seller_id: StrictSellerId
    amount: AmountMinor
    """The seller's share of the order's amount, before commission."""
    fee: Annotated[
        Annotated[int, Field(strict=True, ge=0, le=MAX_AMOUNT_MINOR)] | None, BeforeValidator(given)
    ] = None
    """The shop's commission on all of the share. It replaces the shop's rate."""

    @model_validator(mode="after")
    def _fee_is_within_the_amount(self) -> Self:
        if self.fee is not None and self.fee > self.amount:
            raise PydanticCustomError("fee", "fee: it exceeds the split's amount")
        return self


class OrderPaid(EventData):
    """A buyer has placed an order. Holdfast holds each seller's share for the protection period."""

    TYPE: ClassVar[str] = "order.paid"
    SCOPE: ClassVar[str | None] = "orders"
    SUBJECT: ClassVar[str] = "order_id"
    REJECTED: ClassVar[str | None] = "order.rejected"
    HANDLING: ClassVar[Handling] = Handling(
        queue="payment.intake",
        answers=("order.held",),
        reduces=(),
        blocks=(Blocks.PAYMENT,),
        keys=(("order_id",), ("bank_reference",), ("provider", "provider_reference")),
        replay=ReplayKind.INFLOW,
    )

    order_id: StrictOrderId
    buyer_id: StrictBuyerId
    amount: AmountMinor
    """The order's total."""
    currency: StrictCurrency
    paid_at: Instant
    """When the buyer paid, by the shop's records. It does not start the protection period."""
    bank_reference: BankReference
    """The reference by which the buyer's transfer is matched to this order."""
    splits: Annotated[tuple[Split, ...], Len(1, MAX_SPLITS), JsonArray]
    """The sellers' shares."""
    protection_days: Annotated[ProtectionDays | None, BeforeValidator(given)] = None
    """The length of the protection period. The default is the shop's."""
    provider: Annotated[OwnerId | None, BeforeValidator(given)] = None
    """For a card payment, the provider's registered name."""
    provider_reference: Annotated[ProviderReference | None, BeforeValidator(given)] = None
    """For a card payment, the provider's id of the payment."""

    @model_validator(mode="after")
    def _provider_has_its_reference(self) -> Self:
        if (self.provider is None) != (self.provider_reference is None):
            raise PydanticCustomError("provider", "provider, provider_reference: give both or neither")
        return self

    @model_validator(mode="after")
    def _splits_make_the_amount(self) -> Self:
        splits = self.splits
        if len(splits) > 1 and len({split.seller_id for split in splits}) != len(splits):
            raise PydanticCustomError("splits", "splits: each seller may appear only once")
        total = sum([split.amount for split in splits])
        if total != self.amount:
            raise PydanticCustomError(
                "splits",
                "splits: they add up to {total}, not to the amount {amount}",
                {"total": total, "amount": self.amount},
            )
        return self

    def splits_json(self) -> str:
        """Serialize the splits in their stored form, compact JSON."""
        splits = [split.model_dump(exclude_none=True) for split in self.splits]
        return json.dumps(splits, separators=(",", ":"))
