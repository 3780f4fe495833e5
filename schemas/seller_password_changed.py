"""`seller.password_changed`: the seller replaces the password, with the old one or after a reset."""

from typing import Annotated, ClassVar

from pydantic import BeforeValidator

from schemas.event_data import EventData, Strict
from schemas.fields import NewPasskey, PasskeySignature, Password, SealedToken, given
from schemas.handling import Asset, Blocks, Handling, ReplayKind
from schemas.shared_fields import SealingEventId, StrictSellerId, StrictShopId


class SellerPasswordChanged(EventData):
    """Replace a seller's withdrawal password."""

    TYPE: ClassVar[str] = "seller.password_changed"
    SCOPE: ClassVar[str | None] = "sellers"
    AGENT: ClassVar[bool] = True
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
    sealed: SealedToken
    passkey_signature: PasskeySignature = None


class SealedPasswordChange(Strict):
    """Inside `sealed`; fields that also appear outside must be equal."""

    shop_id: StrictShopId
    event_id: SealingEventId
    seller_id: StrictSellerId
    old_password: Annotated[Password | None, BeforeValidator(given)] = None
    """The current withdrawal password. Omit it after a reset."""
    new_password: Password
    """The new withdrawal password."""
    new_passkey: Annotated[NewPasskey | None, BeforeValidator(given)] = None
