"""
The minimum withdrawal and the holdback: pure rules.

The holdback is computed and never posted. It stays in `available`, where chargebacks and late refunds take
it from.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace

from ledger.ids import OrderId
from ledger.money import BASIS_POINTS


@dataclass(frozen=True, slots=True)
class Share:
    """A share, in basis points, of what was released to a seller in the last `days` days."""

    bps: int
    days: int


@dataclass(frozen=True, slots=True)
class PayoutTerms:
    """What operators have set in one currency, for one seller or for all of a shop's; None is not set."""

    minimum_minor: int | None = None
    holdback_minor: int | None = None
    share: Share | None = None

    def over(self, default: PayoutTerms) -> PayoutTerms:
        """Return these terms, with `default` for each value that is not set. A value of 0 is set."""
        return PayoutTerms(
            default.minimum_minor if self.minimum_minor is None else self.minimum_minor,
            default.holdback_minor if self.holdback_minor is None else self.holdback_minor,
            self.share or default.share,
        )


def lowers_holdback(old: PayoutTerms, new: PayoutTerms) -> bool:
    """Return whether the fixed amount, the share or its number of days is smaller in `new`."""
    before = old.share or Share(0, 0)
    after = new.share or Share(0, 0)
    return (new.holdback_minor or 0) < (old.holdback_minor or 0) or (
        before.bps > 0 and (after.bps < before.bps or after.days < before.days)
    )


def compute_holdback(terms: PayoutTerms, released_minor: int) -> int:
    """Return the larger of the fixed amount and the share of the recent releases, which is rounded up."""
    share_minor = -(-released_minor * terms.share.bps // BASIS_POINTS) if terms.share else 0
    return max(terms.holdback_minor or 0, share_minor)


@dataclass(frozen=True, slots=True)
class Conditions:
    """
    The minimum and the holdback that apply to one seller's balance at one time; minor units.

    Expected losses add to the holdback of the terms. With 10.00 by the terms, and a card refund that will
    take 36.00, a balance of 90.00 has 44.00 that can be withdrawn.
    """

    minimum_minor: int = 0
    # By the terms alone.
    holdback_minor: int = 0
    # What card refunds and disputes will still take of each released order.
    expected_losses: Mapping[OrderId, int] = field(default_factory=dict)

    @property
    def expected_loss_minor(self) -> int:
        return sum(self.expected_losses.values())

    def without_expected_losses(self) -> Conditions:
        return replace(self, expected_losses={})

    def held_back(self, available_minor: int) -> int:
        """Return the part of an available balance that cannot be withdrawn."""
        covered_minor = min(self.holdback_minor + self.expected_loss_minor, available_minor)
        return max(0, covered_minor)

    def held_back_for_losses(self, available_minor: int) -> int:
        """Return the part of `held_back` that expected losses explain; they count before the terms."""
        return min(self.expected_loss_minor, self.held_back(available_minor))

    def withdrawable(self, available_minor: int) -> int:
        """Return the rest of an available balance. It may be less than the minimum."""
        return available_minor - self.held_back(available_minor)
