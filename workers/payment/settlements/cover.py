"""
Pure rules for the money that a shop's settlement lines may draw on.

Two rules keep other people's money out of a provider's hands. The provider's fees and reserves come out of
the shop's own platform balance, or out of commission that it earns in the same transaction. And no line takes
more out of `clearing` than is in it plus that balance.

For example, a settlement of 93.00 has a payment of 100.00 and a refund of 7.00 that is in manual review. With
a platform balance of 10.00 the order is funded: `clearing` is then -7.00, and the shop can be paid 3.00.

The money of a line that waits for cover stays in `clearing`, which safeguarding counts.
"""

from dataclasses import dataclass
from typing import Protocol


class _Order(Protocol):
    @property
    def exposed_minor(self) -> int: ...


class OrderLines(Protocol):
    """An order's lines: what they take out of `clearing`, and their open fees."""

    @property
    def order(self) -> _Order: ...
    @property
    def net_minor(self) -> int: ...
    @property
    def fee_minor(self) -> int: ...


@dataclass(slots=True)
class Cover:
    """
    The balances that settlement lines can draw on, in minor units.

    These are the shop's `clearing` and `fees` accounts, and `PlatformBalance.cover_minor`. The smaller of the
    last two is the payable platform balance.
    """

    clearing_minor: int
    fees_minor: int
    cover_minor: int

    def take_fee(self, fee_minor: int) -> bool:
        """Charge a provider's fee to the shop (credit it if negative); return False if funds are short."""
        if fee_minor > self._payable_minor() or not self._has(-fee_minor, self._payable_minor()):
            return False
        self.clearing_minor += fee_minor
        self.fees_minor -= fee_minor
        self.cover_minor -= fee_minor
        return True

    def take_reserve(self, withheld_minor: int) -> bool:
        """Cover a provider's reserve from the platform balance (free it if negative); False if short."""
        if withheld_minor > max(0, self.cover_minor):
            return False
        if not self._has(-withheld_minor, self._payable_minor()):
            return False
        self.clearing_minor += withheld_minor
        self.cover_minor -= withheld_minor
        return True

    def take_order(self, change: OrderLines) -> bool:
        """
        Deduct an order's funding from these balances; return False if its cash or its fee is not covered.

        Money already released for the order counts as available: it lowers the payable balance only until the
        order is funded.
        """
        fee_minor = max(0, change.fee_minor)
        exposed_minor = change.order.exposed_minor
        # Only this limit ignores a negative cover. What is spare after the fee counts it.
        with_exposed_minor = max(0, self.cover_minor) + exposed_minor
        fee_limit_minor = min(self.fees_minor, with_exposed_minor)
        if fee_minor > max(0, fee_limit_minor):
            return False
        spare_after_fee_minor = min(self.fees_minor, self.cover_minor + exposed_minor) - fee_minor
        if not self._has(change.net_minor, max(0, spare_after_fee_minor)):
            return False
        self.clearing_minor -= change.net_minor
        self.fees_minor -= fee_minor
        self.cover_minor -= max(0, fee_minor - exposed_minor)
        return True

    def take_order_from_commission(self, change: OrderLines, commission_minor: int) -> bool:
        """
        Deduct the funding of an order that is released at once; False unless its commission covers its fee.

        The platform balance may be negative. It does not fall, and sellers get no more than `clearing` loses.
        Of 50.00 with a commission of 5.00 and a fee of 1.00, the seller gets 45.00 and the shop 4.00.
        """
        if not 0 < change.fee_minor <= commission_minor:
            return False
        if not self._has(change.net_minor, self._payable_minor()):
            return False
        self.clearing_minor -= change.net_minor
        self.fees_minor += commission_minor - change.fee_minor
        self.cover_minor += commission_minor - change.fee_minor
        return True

    def set_aside(self, amount_minor: int) -> bool:
        """Keep an unexplained line's money from all orders; return whether it can move to suspense."""
        is_there = self._has(amount_minor, self._payable_minor())
        self.clearing_minor -= amount_minor
        return is_there

    def _payable_minor(self) -> int:
        fees_cover_minor = min(self.fees_minor, self.cover_minor)
        return max(0, fees_cover_minor)

    def _has(self, amount_minor: int, overdraft_minor: int) -> bool:
        return amount_minor <= max(0, self.clearing_minor + overdraft_minor)
