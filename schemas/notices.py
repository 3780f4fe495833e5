"""`notice.reported`: what a card provider has said about a refund, an inquiry or a dispute."""

from typing import Annotated, ClassVar, Final, Literal, Self

from annotated_types import Len
from pydantic import BeforeValidator, model_validator
from pydantic_core import PydanticCustomError

from schemas.disputes import refuse_repeats
from schemas.event_data import EventData
from schemas.fields import (
    MAX_SPLITS,
    AmountMinor,
    Instant,
    JsonArray,
    OwnerId,
    ProviderReference,
    given,
)
from schemas.handling import Asset, Blocks, Handling, ReplayKind
from schemas.losses import LossShare
from schemas.shared_fields import StrictCaseId, StrictCurrency

OUTCOMES_OF_KIND: Final = {
    "refund": ("refunded", "failed"),
    "inquiry": ("open", "ended"),
    "dispute": ("open", "ended", "lost", "won"),
}


class NoticeReported(EventData):
    """One provider notification about a refund, an inquiry or a dispute of a card payment."""

    TYPE: ClassVar[str] = "notice.reported"
    SCOPE: ClassVar[str | None] = "orders"
    SUBJECT: ClassVar[str] = "case_id"
    REJECTED: ClassVar[str | None] = "notice.rejected"
    HANDLING: ClassVar[Handling] = Handling(
        queue="escrow.dispute",
        answers=("notice.accepted",),
        reduces=(Asset.HOLD, Asset.BALANCE),
        blocks=(Blocks.CARD_ORDER,),
        # A case has any number of notices.
        keys=(),
        replay=ReplayKind.DISPUTE_OR_REFUND,
    )

    provider: OwnerId
    """The provider's registered name."""
    provider_reference: ProviderReference
    """The provider's id of the payment, as in `order.paid`."""
    case_id: StrictCaseId
    kind: Literal["refund", "inquiry", "dispute"]
    """What the notification is about."""
    outcome: Literal["open", "ended", "lost", "won", "refunded", "failed"]
    """Its state at the provider."""
    amount: AmountMinor
    """The amount that is refunded or disputed."""
    currency: StrictCurrency
    occurred_at: Instant
    """When it happened, by the provider's clock."""
    shares: Annotated[
        Annotated[tuple[LossShare, ...], Len(1, MAX_SPLITS), JsonArray] | None, BeforeValidator(given)
    ] = None
    """Whose items `amount` concerns. Without it, the sellers of earlier notices with this `case_id` stay."""

    @model_validator(mode="after")
    def _fields_agree(self) -> Self:
        if self.outcome not in OUTCOMES_OF_KIND[self.kind]:
            context = {"kind": self.kind, "outcomes": ", ".join(OUTCOMES_OF_KIND[self.kind])}
            raise PydanticCustomError(
                "outcome", "outcome: for the kind {kind}, use one of {outcomes}", context
            )
        refuse_repeats([share.seller_id for share in self.shares or ()], "shares")
        return self
