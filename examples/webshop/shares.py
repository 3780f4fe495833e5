"""Decides which sellers bear a card refund or dispute, because a webhook names none. Amounts are cents."""

from collections import Counter
from collections.abc import Sequence

from sqlalchemy import Row


def choose_limits(order: Row, earlier: Sequence[Row], kind: str, amount: int) -> dict[str, int]:
    """
    Return the sellers of a new case, each with the most that they bear. Put your own rule here.

    The sellers of the buyer's last complaint come first, and the others share the rest. The comments are
    about a cart of A 60.00 and B 40.00, with a complaint about A, whose 60.00 are refunded already.
    """
    left = left_after(order, earlier)
    items = {seller: order.splits[seller] for seller in order.complaint}
    is_their_price, is_the_rest = amount == sum(items.values()), amount == left.total()
    if is_their_price and not is_the_rest:
        return items  # 60.00 is A's item again, which must cost B nothing
    if is_the_rest and not is_their_price and left.keys().isdisjoint(items):
        return left  # 40.00 is B's item
    # A buyer can dispute what was refunded, so a dispute of 20.00 is A's. A refund of 20.00 is B's.
    unused = left_after(order, [case for case in earlier if case.kind == kind])
    named = unused & Counter(items)
    excess = max(0, amount - named.total())
    others = left - Counter(items)
    if others.total() < excess:
        others = unused - named
    return named + Counter(share_out(excess, others)) if named else others


def left_after(order: Row, cases: Sequence[Row]) -> Counter[str]:
    """Return the sellers who have something left, and how much. A dispute counts until it is won."""
    standing = {case.request_id: case for case in cases if case.kind != "inquiry" and case.outcome != "won"}
    left = Counter(order.splits)
    for case in standing.values():
        left -= Counter(share_out(case.amount, case.limits))
    return left


def share_out(amount: int, limits: dict[str, int]) -> dict[str, int]:
    """Divide an amount in proportion to each seller's limit, and up to their sum."""
    shares, total = {}, sum(limits.values())
    amount = min(amount, total)
    for seller, limit in sorted(limits.items()):
        shares[seller] = amount * limit // total if limit else 0
        amount, total = amount - shares[seller], total - limit
    return shares
