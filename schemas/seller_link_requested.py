"""`seller.link_requested`: a shop lets one of its sellers open the seller page."""

import hashlib
from datetime import timedelta
from typing import Annotated, ClassVar, Final

from pydantic import BeforeValidator, Field

from schemas.event_data import EventData
from schemas.fields import given
from schemas.handling import Blocks, Handling, ReplayKind
from schemas.shared_fields import StrictSellerId

LINK_LIFETIME: Final = timedelta(minutes=30)

# The page puts it into a link, so no other scheme, and no user name that could pass for the host.
ReturnUrl = Annotated[
    str, Field(strict=True, max_length=2048, pattern=r"^https?://[A-Za-z0-9._:\[\]-]+([/?#][!-~]*)?$")
]
Locale = Annotated[str, Field(strict=True, max_length=35, pattern=r"^[A-Za-z]{2,3}([_-][A-Za-z0-9]{1,8})*$")]


def link_id_of(token: str) -> str:
    """Return the id of the link that a token opens: the SHA-256 of its text, in hexadecimal."""
    return hashlib.sha256(token.encode(errors="replace")).hexdigest()


class SellerLinkRequested(EventData):
    """Let one seller open the seller page, for 30 minutes."""

    TYPE: ClassVar[str] = "seller.link_requested"
    SCOPE: ClassVar[str | None] = "sellers"
    SUBJECT: ClassVar[str] = "seller_id"
    REJECTED: ClassVar[str | None] = "seller.rejected"
    HANDLING: ClassVar[Handling] = Handling(
        queue="payout.seller",
        answers=("seller.link_created",),
        reduces=(),
        blocks=(Blocks.LINK,),
        keys=(("link_id",),),
        replay=ReplayKind.FACT,
    )

    link_id: Annotated[str, Field(strict=True, pattern=r"^[0-9a-f]{64}$")]
    """The SHA-256 of the link's token, in lower-case hexadecimal."""
    seller_id: StrictSellerId
    return_url: ReturnUrl
    """Where the page's link back to the shop leads."""
    locale: Annotated[Locale | None, BeforeValidator(given)] = None
    """The page's language, such as `de`. The default is the browser's."""
