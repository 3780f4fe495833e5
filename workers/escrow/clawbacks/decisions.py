"""Pure rules for allocating a chargeback across an order's money."""

from collections.abc import Sequence

from ledger.commission import Commission
from ledger.money import share_out


def spread(missing_minor: int, *groups: Sequence[int]) -> list[list[int]]:
    """
    Allocate a partial chargeback to the groups in order, and within a group by largest remainder.

    Args:
        missing_minor: the amount charged back.
        groups: the amounts in open holds, unsent refunds and released holds. Any excess over their
            total is the shop's loss.

    Returns:
        the deduction from each amount, in the order given; minor units.
    """
    shares: list[list[int]] = []
    for group in groups:
        taken_minor = min(missing_minor, sum(group))
        shares.append(share_out(taken_minor, group))
        missing_minor -= taken_minor
    return shares


def fee_in(share_minor: int, *, left_minor: int, fee_left_minor: int, commission: Commission) -> int:
    """
    Return how much of an amount clawed back from a released hold comes from the shop's fee.

    The fee that the shop keeps is the fee on the remaining amount. `left_minor` is the seller's part not yet
    clawed back; `fee_left_minor` is the fee not yet returned.
    """
    stays_minor = commission.on(left_minor + fee_left_minor - share_minor)
    return min(share_minor, fee_left_minor, max(0, fee_left_minor - stays_minor, share_minor - left_minor))
