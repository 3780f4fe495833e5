"""`seller.verification_changed`: a verdict on a seller's identity (KYC)."""

from typing import Annotated, ClassVar, Literal, Self

from pydantic import BeforeValidator, Field, model_validator
from pydantic_core import PydanticCustomError

from schemas.event_data import EventData, Strict
from schemas.fields import ExternalId, Instant, SealedToken, given
from schemas.handling import Asset, Blocks, Handling, ReplayKind
from schemas.seller_enrolled import HolderName
from schemas.shared_fields import SealingEventId, StrictSellerId, StrictShopId

Status = Literal["verified", "unverified"]


class SellerVerificationChanged(EventData):
    """A seller's identity is verified (KYC), or no longer is."""

    TYPE: ClassVar[str] = "seller.verification_changed"
    SCOPE: ClassVar[str | None] = "compliance"
    SUBJECT: ClassVar[str] = "seller_id"
    REJECTED: ClassVar[str | None] = "seller.rejected"
    HANDLING: ClassVar[Handling] = Handling(
        queue="payout.seller",
        answers=("seller.accepted",),
        reduces=(Asset.CREDENTIALS,),
        blocks=(Blocks.SELLER,),
        keys=(),
        replay=ReplayKind.FACT,
    )

    seller_id: StrictSellerId
    status: Status
    """The result of the check."""
    decided_at: Instant
    """When it was decided. The latest result counts."""
    reference: ExternalId
    """The id of the check at its source. It is kept for ever, so put no name into it."""
    valid_until: Annotated[Instant | None, BeforeValidator(given)] = None
    """When the verification expires. The default is never."""
    sealed: Annotated[SealedToken | None, BeforeValidator(given)] = None

    @model_validator(mode="after")
    def _verified_has_a_name(self) -> Self:
        if self.status == "verified" and self.sealed is None:
            raise PydanticCustomError("missing", "sealed: Field required")
        return self


class SealedVerification(Strict):
    """Inside `sealed`; fields that also appear outside must be equal."""

    shop_id: StrictShopId
    event_id: SealingEventId
    seller_id: StrictSellerId
    status: Status
    """The same as outside."""
    decided_at: Instant
    """The same as outside."""
    reference: ExternalId
    """The same as outside."""
    valid_until: Annotated[Instant | None, BeforeValidator(given)] = None
    """The same as outside."""
    holder_name: Annotated[HolderName, Field(repr=False)]
    """The verified name. A payout to an account in another name needs manual review."""
