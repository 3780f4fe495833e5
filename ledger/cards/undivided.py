"""
How much of the losses that wait for their sellers' names is covered by those sellers' withdrawable money.

It is held back, so the shop need not advance it. A cart of A 60.00 and B 40.00 at 10 % has lost 40.00:

    both sellers still have their money: 36.00 is covered, and the commission of 4.00 is the shop's part
    A has 10.00 left, and B 20.00: 30.00 is covered
"""

from collections import Counter
from collections.abc import Iterable, Mapping
from typing import NamedTuple
from uuid import UUID

from ledger.ids import SellerId


class ExposedShare(NamedTuple):
    """A released share of an order whose loss waits; minor units."""

    payment_id: UUID
    seller_id: SellerId
    # What is left of it after refunds and clawbacks: the seller's part, and the commission.
    seller_minor: int
    fee_minor: int
    # The seller's whole balance.
    withdrawable_minor: int


def find_covered_minor(undivided_minor: Mapping[UUID, int], shares: Iterable[ExposedShare]) -> int:
    """Return what one shop's sellers cover of these orders' losses. No balance counts twice."""
    uncovered = Counter(undivided_minor)
    used = Counter[SellerId]()
    for share in shares:
        if share.seller_minor <= 0:
            continue
        gross_minor = share.seller_minor + share.fee_minor
        exposed_minor = min(uncovered[share.payment_id], gross_minor) * share.seller_minor // gross_minor
        unused_minor = max(0, share.withdrawable_minor - used[share.seller_id])
        covered_minor = min(exposed_minor, unused_minor)
        used[share.seller_id] += covered_minor
        uncovered[share.payment_id] -= covered_minor * gross_minor // share.seller_minor
    return used.total()
