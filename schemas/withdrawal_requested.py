"""`withdrawal.requested`: a seller takes money out, with the withdrawal password or on a schedule."""

import re
from typing import Annotated, ClassVar, Final, Self

from pydantic import BeforeValidator, ConfigDict, model_validator
from pydantic_core import PydanticCustomError

from schemas.event_data import EventData, Strict
from schemas.fields import AmountMinor, ExternalId, Password, SealedToken, given
from schemas.handling import Handling, ReplayKind
from schemas.shared_fields import (
    SealingEventId,
    StrictCurrency,
    StrictDestinationId,
    StrictSellerId,
    StrictShopId,
    StrictWithdrawalId,
)

# Anyone can compute the id of a future run. No other withdrawal may use it up.
_RUN_ID: Final = re.compile(r"schedule-[0-9]{8}-[0-9a-f]{32}")


class WithdrawalRequested(EventData):
    """Pay out some of a seller's balance to one of their bank accounts."""

    TYPE: ClassVar[str] = "withdrawal.requested"
    SCOPE: ClassVar[str | None] = "sellers"
    AGENT: ClassVar[bool] = True
    SUBJECT: ClassVar[str] = "withdrawal_id"
    REJECTED: ClassVar[str | None] = "withdrawal.rejected"
    HANDLING: ClassVar[Handling] = Handling(
        queue="payout.withdrawal",
        answers=("withdrawal.accepted", "withdrawal.pending"),
        # A withdrawal is the money that leaves: it waits for other events, and none waits for it.
        reduces=(),
        blocks=(),
        keys=(("withdrawal_id",),),
        replay=ReplayKind.WITHDRAWAL,
    )
    model_config = ConfigDict(
        json_schema_extra={"oneOf": [{"required": ["sealed"]}, {"required": ["schedule_id"]}]}
    )

    withdrawal_id: StrictWithdrawalId
    seller_id: StrictSellerId
    amount: AmountMinor
    """The amount to pay out."""
    currency: StrictCurrency
    destination_id: StrictDestinationId
    sealed: Annotated[SealedToken | None, BeforeValidator(given)] = None
    schedule_id: Annotated[ExternalId | None, BeforeValidator(given)] = None
    """In place of `sealed`, in the payouts that Holdfast requests for a schedule."""

    @property
    def needs_link(self) -> bool:
        return self.schedule_id is None

    @model_validator(mode="after")
    def _has_one_authorisation(self) -> Self:
        if self.schedule_id is not None:
            if self.sealed is not None:
                raise PydanticCustomError("schedule", "schedule_id: give either this or sealed, not both")
        elif self.sealed is None:
            raise PydanticCustomError("sealed", "sealed: Field required")
        elif _RUN_ID.fullmatch(self.withdrawal_id):
            raise PydanticCustomError("run_id", "withdrawal_id: this form is reserved for scheduled payouts")
        return self


class SealedWithdrawal(Strict):
    """Inside `sealed`: a copy of the whole request, so that the password is valid only for it."""

    shop_id: StrictShopId
    event_id: SealingEventId
    withdrawal_id: StrictWithdrawalId
    seller_id: StrictSellerId
    amount: AmountMinor
    """The same as outside."""
    currency: StrictCurrency
    destination_id: StrictDestinationId
    password: Password
