"""Allocate a refund to the credits that it returns, and its parts to each credit: pure rules."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from uuid import UUID


@dataclass(frozen=True, slots=True)
class Returnable:
    """A credit that pays an order, and its amount not yet returned; minor units."""

    credit_id: UUID
    left_minor: int


def plan_returns(amount_minor: int, credits_: Iterable[Returnable]) -> list[tuple[UUID, int]]:
    """
    Allocate a refund to its order's credits, in order, each up to its remaining amount.

    Any excess over their total is left unallocated.
    """
    plan: list[tuple[UUID, int]] = []
    for credit in credits_:
        share = min(amount_minor, credit.left_minor)
        if share > 0:
            plan.append((credit.credit_id, share))
            amount_minor -= share
    return plan


def take_in_order(amount_minor: int, open_minor: Sequence[int]) -> list[int]:
    """Deduct an amount from parts, in order; return the deduction from each."""
    taken = []
    for part_minor in open_minor:
        share = min(amount_minor, part_minor)
        taken.append(share)
        amount_minor -= share
    return taken
