"""When a seller may be erased: pure rules."""

from collections.abc import Sequence
from dataclasses import dataclass

from accounting.amounts import money
from accounting.journal.balances import SellerBalance


@dataclass(frozen=True, slots=True)
class OpenBusiness:
    """All that may still need a seller's password or accounts."""

    balances: Sequence[SellerBalance]
    unfinished_payouts: int
    is_frozen: bool
    # After a restore, the database may lack orders and payouts that are yet to be replayed.
    is_recovering: bool


def find_obstacles(business: OpenBusiness) -> list[str]:
    """Return each reason why the seller cannot be erased now; none if they can."""
    obstacles = [
        f"{money(amount_minor, balance.currency)} {what}"
        for balance in business.balances
        for amount_minor, what in (
            (balance.available, "is available"),
            (balance.held, "is held for open orders"),
            (balance.in_payout, "is being paid out"),
            (balance.owed, "is owed by the seller"),
        )
        if amount_minor
    ]
    if business.unfinished_payouts:
        obstacles.append(f"unfinished payouts: {business.unfinished_payouts}")
    if business.is_frozen:
        obstacles.append("the seller is frozen")
    if business.is_recovering:
        obstacles.append("recovery from a data loss is not finished (see `holdfast recover report`)")
    return obstacles
