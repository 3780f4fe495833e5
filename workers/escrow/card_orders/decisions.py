"""Pure rules for accepting `loss.assigned` and `loss.withdrawn`. None depends on the order's state."""

from collections.abc import Mapping
from typing import Final

from ledger.ids import SellerId
from schemas.reasons import Reason
from workers.refusals import Refused

# Every settlement line of an order reads all its losses.
MAX_LOSSES_PER_ORDER: Final = 1_000


def refuse_loss(
    shares_minor: Mapping[SellerId, int], splits_minor: Mapping[SellerId, int], *, other_losses: int
) -> Refused | None:
    """Return the refusal of an assignment, or of a withdrawal, which has no shares; else None."""
    for seller_id, share_minor in shares_minor.items():
        if seller_id not in splits_minor:
            return Refused(Reason.UNKNOWN_SELLER, f"shares: {seller_id} is not a seller of this order")
        if share_minor > splits_minor[seller_id]:
            return Refused(Reason.INVALID_DATA, f"shares: the amount exceeds the split of seller {seller_id}")
    if other_losses >= MAX_LOSSES_PER_ORDER:
        return Refused(Reason.TOO_MANY, f"loss_id: an order can have {MAX_LOSSES_PER_ORDER} losses at most")
    return None
