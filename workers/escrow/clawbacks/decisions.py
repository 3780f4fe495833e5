"""Pure rules for allocating a chargeback across an order's money."""

from collections.abc import Sequence
from typing import NamedTuple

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


class CorrectedPart(NamedTuple):
    """One seller's part of a corrected refund: what the buyer lacks of it, and what it has too much."""

    unpaid_minor: int
    excess_minor: int


def decide_returns(parts: Sequence[CorrectedPart], *, netted_minor: int) -> list[int]:
    """
    Return how much of each part of a corrected refund goes back to its seller.

    It is the excess, but nothing that the buyer has already: by an earlier attempt, or as `netted_minor` by
    paying less for the order. Of 900.00 that is corrected to 9.00, 891.00 returns, or 880.00 if 20.00 is
    netted.
    """
    returnable_minor = max(0, sum(part.unpaid_minor for part in parts) - netted_minor)
    returned: list[int] = []
    for part in parts:
        returned_minor = min(part.excess_minor, part.unpaid_minor, returnable_minor)
        returnable_minor -= returned_minor
        returned.append(returned_minor)
    return returned
