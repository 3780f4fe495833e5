"""`seller.schedule_set` and `seller.schedule_cancelled`: a seller starts or stops regular payouts."""

from typing import Annotated, ClassVar, Final, Literal, Self

from pydantic import BeforeValidator, Field, model_validator
from pydantic_core import PydanticCustomError

from schemas.event_data import EventData, Strict
from schemas.fields import PasskeySignature, Password, SealedToken, given
from schemas.handling import Asset, Blocks, Handling, ReplayKind
from schemas.shared_fields import (
    SealingEventId,
    StrictCurrency,
    StrictDestinationId,
    StrictScheduleId,
    StrictSellerId,
    StrictShopId,
)

Interval = Literal["daily", "weekly", "monthly"]
_Day = Annotated[Annotated[int, Field(strict=True, ge=1, le=31)] | None, BeforeValidator(given)]
_SUNDAY: Final = 7

# Both events can end a schedule, so a scheduled payout waits for them as it does for a password change.
_HANDLING: Final = Handling(
    queue="payout.seller",
    answers=("seller.accepted",),
    reduces=(Asset.CREDENTIALS,),
    blocks=(Blocks.SELLER,),
    keys=(("seller_id", "schedule_id"),),
    replay=ReplayKind.FACT,
)


class SellerScheduleSet(EventData):
    """Pay out the seller's balance in one currency regularly. It replaces their schedule in that currency."""

    TYPE: ClassVar[str] = "seller.schedule_set"
    SCOPE: ClassVar[str | None] = "sellers"
    AGENT: ClassVar[bool] = True
    SUBJECT: ClassVar[str] = "seller_id"
    REJECTED: ClassVar[str | None] = "seller.rejected"
    HANDLING: ClassVar[Handling] = _HANDLING

    schedule_id: StrictScheduleId
    seller_id: StrictSellerId
    destination_id: StrictDestinationId
    currency: StrictCurrency
    interval: Interval
    """How often the balance is paid out."""
    day: _Day = None
    """The UTC day of the week, from 1 (Monday), or of the month. A shorter month pays on its last day."""
    sealed: SealedToken
    passkey_signature: PasskeySignature = None

    @model_validator(mode="after")
    def _day_fits_the_interval(self) -> Self:
        if self.interval == "daily":
            if self.day is not None:
                raise PydanticCustomError("day", "day: leave it out of a daily schedule")
        elif self.day is None:
            raise PydanticCustomError("day", "day: Field required")
        elif self.interval == "weekly" and self.day > _SUNDAY:
            raise PydanticCustomError("day", "day: Input should be from 1 (Monday) to 7 (Sunday)")
        return self


class SealedSchedule(Strict):
    """Inside `sealed`: a copy of the whole request, so that the password is valid only for this schedule."""

    shop_id: StrictShopId
    event_id: SealingEventId
    schedule_id: StrictScheduleId
    seller_id: StrictSellerId
    destination_id: StrictDestinationId
    currency: StrictCurrency
    interval: Interval
    """The same as outside."""
    day: _Day = None
    """The same as outside."""
    password: Password


class SellerScheduleCancelled(EventData):
    """End a schedule. It needs no password, because it only stops money."""

    TYPE: ClassVar[str] = "seller.schedule_cancelled"
    SCOPE: ClassVar[str | None] = "sellers"
    AGENT: ClassVar[bool] = True
    SUBJECT: ClassVar[str] = "seller_id"
    REJECTED: ClassVar[str | None] = "seller.rejected"
    HANDLING: ClassVar[Handling] = _HANDLING

    schedule_id: StrictScheduleId
    seller_id: StrictSellerId
