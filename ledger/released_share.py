"""What is left of a released hold, and how a clawback is divided between its seller and the shop's fee."""

from dataclasses import dataclass, replace

from ledger.commission import Commission


@dataclass(frozen=True, slots=True)
class ReleasedShare:
    """
    The seller's part and the fee of a released hold, net of refunds and clawbacks; minor units.

    Operators' clawbacks, `manual_minor` in all, may have taken more than the seller's part.
    """

    seller_minor: int
    fee_minor: int
    commission: Commission
    manual_minor: int = 0

    @property
    def left_minor(self) -> int:
        """How much refunds and chargebacks can still take."""
        return max(0, self.seller_minor) + self.fee_minor

    @property
    def kept_minor(self) -> int:
        """What the buyer has neither been refunded nor has charged back."""
        return self.seller_minor + self.fee_minor + self.manual_minor

    def fee_in(self, amount_minor: int) -> int:
        """
        Return how much of an amount that is clawed back comes from the shop's fee.

        The shop keeps the fee on what the buyer still pays for, which an operators' clawback does not lower.
        The fee also pays what exceeds the seller's part. Of 100.00 at 10 %, after operators have taken 40.00,
        it gives 3.00 of 30.00, and 8.00 of 58.00.
        """
        surplus_minor = self.fee_minor - self.commission.on(max(0, self.kept_minor - amount_minor))
        lacking_minor = amount_minor - max(0, self.seller_minor)
        due_minor = max(0, surplus_minor, lacking_minor)
        return min(amount_minor, self.fee_minor, due_minor)

    def fee_restored(self, amount_minor: int, *, unnamed_minor: int) -> int:
        """
        Return how much of an amount that comes back is the shop's; `unnamed_minor` if no refund named a fee.

        A chargeback of 50.00 took 8.33 of a fee of 18.00 on 108.00. The postage of 8.00 was refunded next,
        which left a fee of 5.00. The chargeback's reversal then restores 5.00, and not 8.33.
        """
        if not self.commission.is_named:
            return unnamed_minor
        commission_minor = self.commission.on(self.kept_minor + amount_minor)
        lacking_minor = max(0, commission_minor - self.fee_minor)
        return min(amount_minor, lacking_minor)

    def plus(self, amount_minor: int, fee_minor: int) -> ReleasedShare:
        """Return it after an amount has come back, of which `fee_minor` is the shop's."""
        return replace(
            self,
            seller_minor=self.seller_minor + amount_minor - fee_minor,
            fee_minor=self.fee_minor + fee_minor,
        )

    def with_refund(self, amount_minor: int, named_fee_minor: int | None) -> ReleasedShare:
        """Return it with the commission that applies after a refund; no money has moved yet."""
        return replace(self, commission=self.commission.with_refund(amount_minor, named_fee_minor))
