"""`seller.password_changed`: the seller replaces the password, with the old one or after a reset."""

from typing import Annotated, ClassVar

from pydantic import BeforeValidator

from schemas.event_data import EventData, Strict
from schemas.fields import ExternalId, NewPasskey, OwnerId, PasskeySignature, Password, SealedToken, given
from schemas.handling import Asset, Blocks, Handling, ReplayKind


class SellerPasswordChanged(EventData):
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

    seller_id: ExternalId
    sealed: SealedToken
    passkey_signature: PasskeySignature = None


class SealedPasswordChange(Strict):
    """Inside `sealed`; fields that also appear outside must be equal. After a reset, omit `old_password`."""

    shop_id: OwnerId
    event_id: ExternalId
    seller_id: ExternalId
    old_password: Annotated[Password | None, BeforeValidator(given)] = None
    new_password: Password
    new_passkey: Annotated[NewPasskey | None, BeforeValidator(given)] = None
