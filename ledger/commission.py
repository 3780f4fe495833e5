"""
The commission that a shop takes from one hold.

A refund that names a fee takes its amount and that fee out of the split. Every other refund and chargeback
applies in proportion to the rest. For goods of 100.00 at 10 % and postage of 8.00, a split of 108.00 with a
fee of 18.00:

    named refunds             the rest             kept    commission
    none                      108.00, fee 18.00  108.00    18.00
    8.00 with a fee of 8.00   100.00, fee 10.00  100.00    10.00
    the same                                      50.00     5.00   after a chargeback of 50.00
    100.00 with 10.00           8.00, fee  8.00    8.00     8.00

Only sums count, so the order of events cannot matter. No refund or chargeback raises the commission or what
the seller keeps, and no reversal lowers either. Earlier postings never change, so by rounding the order can
still move a cent.

Only a refund or a resolution names a fee; a card loss that the shop has not requested returns commission in
proportion. A cancelled card refund takes its fee with it, in proportion if the provider has paid a part. A
failed refund keeps its fee, since the buyer is still owed the money.
"""

from msgspec import Struct, structs

from ledger.money import fee_minor, hold_rate_bps


class Commission(Struct, frozen=True, gc=False):
    """
    Everything that a hold's commission depends on. Each field is the integer column of `holds` of its name.

    `split_fee_minor` is the split's own fee on all of `amount_minor`, and replaces the shop's `fee_bps`.
    `named_minor` and `named_fee_minor` add up the refunds that name a fee, less what was cancelled. They are
    None until the first such refund.
    """

    amount_minor: int
    fee_bps: int
    split_fee_minor: int | None = None
    named_minor: int | None = None
    named_fee_minor: int | None = None

    @property
    def is_named(self) -> bool:
        """Whether a refund of the hold has ever named a fee."""
        return self.named_minor is not None

    def on(self, kept_minor: int) -> int:
        """
        Return the commission on the part of the hold that is neither refunded nor charged back.

        A split of 90.00 with a fee of 9.00 gives 6.00 on 60.00. Rounds half to even.
        """
        rate_bps = hold_rate_bps(self.fee_bps, self.split_fee_minor, self.amount_minor)
        if not self.named_minor:
            return fee_minor(kept_minor, rate_bps)
        rest_minor = self.amount_minor - self.named_minor
        unnamed_fee_minor = fee_minor(self.amount_minor, rate_bps) - (self.named_fee_minor or 0)
        if rest_minor <= 0 or unnamed_fee_minor <= 0:
            return 0
        return fee_minor(kept_minor, hold_rate_bps(0, min(unnamed_fee_minor, rest_minor), rest_minor))

    def with_refund(self, amount_minor: int, named_fee_minor: int | None) -> Commission:
        """Return it after a refund, which may name a fee. Negative amounts cancel such a refund."""
        if named_fee_minor is None:
            return self
        return structs.replace(
            self,
            named_minor=(self.named_minor or 0) + amount_minor,
            named_fee_minor=(self.named_fee_minor or 0) + named_fee_minor,
        )


def fee_of_portion(portion_minor: int, *, amount_minor: int, named_fee_minor: int | None) -> int | None:
    """Return the named fee of a portion of a refund, rounded down: 2.00 for 20.00 of 50.00 with 5.00."""
    return None if named_fee_minor is None else named_fee_minor * portion_minor // amount_minor
