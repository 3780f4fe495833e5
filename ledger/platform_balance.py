"""Pure rules for how much of a shop's platform balance (fees and clawed-back money) can be paid out."""

from dataclasses import dataclass
from typing import Final

from ledger.accounts import AccountKind
from ledger.postings import ACCOUNTS_OF, PostingKind

_A: Final = AccountKind
_K: Final = PostingKind
# A posting between two of these leaves `PlatformBalance.cover_minor` as it is.
_OF_PLATFORM: Final = {_A.FEES, _A.RECOVERED, _A.RECEIVABLE, _A.INCOMING, _A.PROVIDER_RESERVE}
# A new order costs nothing, and the others are booked only as far as the balance covers them.
_NO_LOSS: Final = {
    _K.PAYMENT_RECEIVED,
    _K.PROVIDER_FEE,
    _K.REFUND_RECOVERED,
    _K.SELLER_CREDITED,
    _K.SELLER_CREDITED_RECOVERED,
    _K.FEES_PAYOUT_RESERVED,
    _K.RECOVERED_PAYOUT_RESERVED,
}
_LOWERING: Final = {
    kind
    for kind, (debit, credit) in ACCOUNTS_OF.items()
    if debit in {*_OF_PLATFORM, _A.CLEARING} and credit not in _OF_PLATFORM
}
# The postings that can make a platform balance negative. A settlement may bring deductions that fit no order.
LOSS_KINDS: Final = frozenset(_LOWERING - _NO_LOSS | {_K.SETTLEMENT_RECEIVED})


@dataclass(frozen=True, slots=True)
class CostLimits:
    """How much of its platform balance a shop's own events may spend; minor units."""

    # The most that sellers may owe, in total, for refunds that the shop advanced.
    refund_advance_minor: int = 0
    # The most that `credit.requested` may give to sellers in a UTC day.
    credit_limit_minor: int = 0


@dataclass(frozen=True, slots=True)
class PlatformBalance:
    """
    A shop's platform balance and the deductions that limit its payout; minor units.

    `recovered` includes sellers' outstanding debts and clawbacks for charged-back credits; that money is not
    at the bank. `lost` is money that left without a backing credit. `reserve` is withheld by payment
    providers, and `overdrawn` is what they have debited beyond the lines that are booked. `unbooked` is what
    they have deducted in lines that await operators, and `reimbursed` is the manually settled card refunds
    that they may still deduct. `over_netted` is in `fees` but owed to buyers.
    """

    fees_minor: int
    recovered_minor: int
    charged_back_minor: int
    owed_minor: int
    lost_minor: int
    reserve_minor: int = 0
    overdrawn_minor: int = 0
    over_netted_minor: int = 0
    unbooked_minor: int = 0
    reimbursed_minor: int = 0

    @property
    def cover_minor(self) -> int:
        """The part of the shop's fees and recovered money from which providers' deductions can be booked."""
        absent_minor = self.owed_minor + self.lost_minor + self.reserve_minor + self.over_netted_minor
        return self.fees_minor + self.recovered_minor - absent_minor

    @property
    def left_minor(self) -> int:
        """The part of the shop's fees and recovered money that is backed by cash at the bank."""
        # An unbooked line may be the cause of the overdraft, and must not count twice.
        return self.cover_minor - max(self.overdrawn_minor, self.unbooked_minor) - self.reimbursed_minor

    @property
    def deficit_minor(self) -> int:
        """How much of other parties' money is missing at the bank because of this shop."""
        return max(0, self.overdrawn_minor - self.over_netted_minor - self.cover_minor)

    def own_minor(self, source: str) -> int:
        """Return the shop's part of the account `source`, payable once no debt or reserve blocks it."""
        total_minor = max(0, self.fees_minor + self.recovered_minor - self.lost_minor)
        fees_minor = max(0, min(self.fees_minor, total_minor))
        return fees_minor if source == AccountKind.FEES else total_minor - fees_minor

    def payable_minor(self, source: str) -> int:
        """Return how much of the account `source` can be paid to the shop without using others' money."""
        booked_minor: dict[str, int] = {
            AccountKind.FEES: self.fees_minor,
            AccountKind.RECOVERED: self.recovered_minor - self.charged_back_minor,
        }
        backed_minor = min(booked_minor[source], self.left_minor)
        return max(0, backed_minor)

    def deposit_needed_minor(self, amount_minor: int) -> int:
        """Return the smallest deposit after which this amount is payable from the fees."""
        backed_fees_minor = min(self.fees_minor, self.left_minor)
        return max(0, amount_minor - backed_fees_minor)

    def reversible_minor(self, *, seller_owes_minor: int) -> int:
        """Return the largest manual clawback that can be reversed; waiving a debt needs no cash."""
        cash_minor = self.payable_minor(AccountKind.RECOVERED)
        clawed_back_minor = self.recovered_minor - self.charged_back_minor
        covered_minor = min(clawed_back_minor, cash_minor + seller_owes_minor)
        return max(0, covered_minor)
