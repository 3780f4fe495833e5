"""`seller.destination_removed`: the seller removes a destination, which stops unsent withdrawals to it."""

from typing import ClassVar

from schemas.event_data import EventData, Strict
from schemas.fields import PasskeySignature, Password, SealedToken
from schemas.handling import Asset, Blocks, Handling, ReplayKind
from schemas.shared_fields import SealingEventId, StrictDestinationId, StrictSellerId, StrictShopId


class SellerDestinationRemoved(EventData):
    """Remove a bank account for good. That stops the withdrawals to it that the bank does not have yet."""

    TYPE: ClassVar[str] = "seller.destination_removed"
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
    destination_id: StrictDestinationId
    sealed: SealedToken
    passkey_signature: PasskeySignature = None


class SealedDestinationRemoval(Strict):
    """Inside `sealed`; fields that also appear outside must be equal."""

    shop_id: StrictShopId
    event_id: SealingEventId
    seller_id: StrictSellerId
    destination_id: StrictDestinationId
    password: Password
