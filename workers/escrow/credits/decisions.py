"""Pure rules for a shop's credits to sellers; minor units."""

from dataclasses import dataclass, replace

from ledger.platform_balance import PlatformBalance


@dataclass(frozen=True, slots=True)
class CreditParts:
    """The accounts that a credit comes from, and how much of it repays the seller's debt."""

    fees_minor: int
    recovered_minor: int
    debt_minor: int

    def deduct_from(self, balance: PlatformBalance) -> PlatformBalance:
        return replace(
            balance,
            fees_minor=balance.fees_minor - self.fees_minor,
            recovered_minor=balance.recovered_minor - self.recovered_minor,
            owed_minor=balance.owed_minor - self.debt_minor,
        )


def decide_credit(
    amount_minor: int, balance: PlatformBalance, *, owed_minor: int, by_operators: bool = False
) -> CreditParts | None:
    """
    Divide a credit among the shop's accounts; None if the payable platform balance does not cover it.

    That balance already deducts debts: of 50.00 for a seller who owes 30.00, only 20.00 must be payable.
    A forgiven debt comes from `recovered` first, where an operators' clawback put it.

    A shop's own credit takes cash from `fees` first. Operators move money between sellers by clawback and
    credit, which must leave `fees` to cover card settlements. So theirs first takes what `recovered` has
    beyond chargebacks and debts: 15.00, if it has 50.00 with chargebacks of 30.00 and debts of 5.00.
    """
    debt_minor = min(amount_minor, owed_minor)
    cash_minor = amount_minor - debt_minor
    if cash_minor > max(0, balance.left_minor):
        return None
    clawed_back_minor = max(0, balance.recovered_minor - balance.charged_back_minor)
    before_fees_minor = min(cash_minor, clawed_back_minor - balance.owed_minor) if by_operators else 0
    beyond_fees_minor = cash_minor - max(0, balance.fees_minor)
    recovered_cash_minor = max(0, before_fees_minor, beyond_fees_minor)
    recovered_minor = min(debt_minor + recovered_cash_minor, clawed_back_minor)
    return CreditParts(amount_minor - recovered_minor, recovered_minor, debt_minor)
