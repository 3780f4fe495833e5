"""`seller.passkey_set`: the seller registers a passkey, or replaces theirs with its signature."""

from typing import ClassVar

from schemas.event_data import EventData, Strict
from schemas.fields import NewPasskey, PasskeySignature, Password, SealedToken
from schemas.handling import Asset, Blocks, Handling, ReplayKind
from schemas.shared_fields import SealingEventId, StrictSellerId, StrictShopId


class SellerPasskeySet(EventData):
    """Register a seller's passkey, or replace it."""

    TYPE: ClassVar[str] = "seller.passkey_set"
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


class SealedPasskey(Strict):
    """Inside `sealed`; fields that also appear outside must be equal."""

    shop_id: StrictShopId
    event_id: SealingEventId
    seller_id: StrictSellerId
    password: Password
    new_passkey: NewPasskey
