"""The commission that a shop takes from one hold."""

from msgspec import Struct

from ledger.money import fee_minor, hold_rate_bps


class Commission(Struct, frozen=True, gc=False):
    """
    Everything that a hold's commission depends on. Each field is the integer column of `holds` of its name.

    `split_fee_minor` is the split's own fee on all of `amount_minor`, and replaces the shop's `fee_bps`.
    """

    amount_minor: int
    fee_bps: int
    split_fee_minor: int | None = None

    def on(self, kept_minor: int) -> int:
        """
        Return the commission on the part of the hold that is neither refunded nor charged back.

        A split of 90.00 with a fee of 9.00 gives 6.00 on 60.00. Rounds half to even.
        """
        return fee_minor(kept_minor, hold_rate_bps(self.fee_bps, self.split_fee_minor, self.amount_minor))
