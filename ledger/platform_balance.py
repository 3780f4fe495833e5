"""How much of a shop's own money may leave it: pure rules."""

from dataclasses import dataclass

from ledger.accounts import AccountKind


@dataclass(frozen=True, slots=True)
class PlatformBalance:
    """
    What the books say that is a shop's own, and what speaks against paying it out; minor units.

    `recovered` counts what sellers still owe, and what was claimed for credits that the bank has taken back:
    that money is not here. `lost` is what left without a credit behind it.
    """

    fees_minor: int
    recovered_minor: int
    charged_back_minor: int
    owed_minor: int
    lost_minor: int

    def payable_minor(self, source: str) -> int:
        """Return how much of it may leave, so that what is left at the bank covers everybody else in full."""
        own: dict[str, int] = {
            AccountKind.FEES: self.fees_minor,
            AccountKind.RECOVERED: self.recovered_minor - self.charged_back_minor,
        }
        left = self.fees_minor + self.recovered_minor - self.owed_minor - self.lost_minor
        return max(0, min(own[source], left))
