"""`seller.verification_changed`: a verdict on a seller's identity (KYC)."""

from typing import Annotated, ClassVar, Literal, Self

from pydantic import BeforeValidator, Field, model_validator
from pydantic_core import PydanticCustomError

from schemas.event_data import EventData, Strict
from schemas.fields import ExternalId, Instant, OwnerId, SealedToken, given
from schemas.handling import Asset, Blocks, Handling, ReplayKind
from schemas.seller_enrolled import HolderName

Status = Literal["verified", "unverified"]


class SellerVerificationChanged(EventData):
    """A seller's identity is verified, or no longer is. `reference` is the id of the case at its source."""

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

    seller_id: ExternalId
    status: Status
    decided_at: Instant
    reference: ExternalId
    valid_until: Annotated[Instant | None, BeforeValidator(given)] = None
    sealed: Annotated[SealedToken | None, BeforeValidator(given)] = None

    @model_validator(mode="after")
    def _verified_has_a_name(self) -> Self:
        if self.status == "verified" and self.sealed is None:
            raise PydanticCustomError("missing", "sealed: Field required")
        return self


class SealedVerification(Strict):
    """Inside `sealed`; fields that also appear outside must be equal."""

    shop_id: OwnerId
    event_id: ExternalId
    seller_id: ExternalId
    status: Status
    decided_at: Instant
    reference: ExternalId
    valid_until: Annotated[Instant | None, BeforeValidator(given)] = None
    holder_name: Annotated[HolderName, Field(repr=False)]
