"""Allocate a refund to the credits that it returns, and its parts to each credit: pure rules."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from uuid import UUID


@dataclass(frozen=True, slots=True)
class Returnable:
    """A credit that pays an order, and what of it has not gone back; minor units."""

    credit_id: UUID
    left_minor: int


def plan_returns(amount_minor: int, credits_: Iterable[Returnable]) -> list[tuple[UUID, int]]:
    """
    Share a refund out among the credits that pay its order, in their order: none gives more than it has left.

    What they can't give together is in none of the amounts.
    """
    plan: list[tuple[UUID, int]] = []
    for credit in credits_:
        share = min(amount_minor, credit.left_minor)
        if share > 0:
            plan.append((credit.credit_id, share))
            amount_minor -= share
    return plan


def take_in_order(amount_minor: int, open_minor: Sequence[int]) -> list[int]:
    """Take an amount off parts, the first ones first; return what is taken of each."""
    taken = []
    for minor in open_minor:
        share = min(amount_minor, minor)
        taken.append(share)
        amount_minor -= share
    return taken
