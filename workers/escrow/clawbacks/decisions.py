"""Pure rules for allocating a chargeback across an order's money."""

from collections.abc import Sequence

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
