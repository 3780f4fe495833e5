"""Pure rules for links to the seller page."""

from datetime import UTC, datetime

from schemas.reasons import Reason
from schemas.seller_link_requested import LINK_LIFETIME
from workers.refusals import Refused

NO_LINK = Refused(Reason.NO_LINK, "the seller had no live link to the seller page when the request arrived")
LINK_ID_IN_USE = Refused(
    Reason.CONFLICTING_DUPLICATE, "link_id was already received with different content; use a new token"
)
_PAGE_DISABLED = Refused(
    Reason.PAGE_DISABLED, "the shop has no seller page; an operator runs `holdfast shop page enable`"
)


def find_refusal(*, is_shop_active: bool, has_page: bool) -> Refused | None:
    """Return why a shop gets no link, or None."""
    if not is_shop_active:
        return Refused(Reason.SHOP_SUSPENDED, "the shop is suspended")
    return None if has_page else _PAGE_DISABLED


def decide_expiry(*, now: datetime, replayed_signed_at_s: int | None) -> datetime:
    """
    Return when a new link expires.

    A link that is replayed after a restore counts from the shop's signature, so that an old token does not
    open the page again.
    """
    if replayed_signed_at_s is None:
        return now + LINK_LIFETIME
    return min(now, datetime.fromtimestamp(replayed_signed_at_s, UTC)) + LINK_LIFETIME
