"""
The rule for card orders: sellers bear what the buyer got back, once.

The shop and the provider both report the same money, in either order and in any parts. So no line is paired
with a request. Each order has three sums, and everything that is booked follows from them:

    order 100.00, declared 50.00, deducted 30.00: 30.00 is settled, 20.00 stays reserved; sellers bear 50.00
    order 100.00, declared 50.00, deducted 80.00: 50.00 is settled, 30.00 is a chargeback; sellers bear 80.00
"""

from msgspec import Struct


class Totals(Struct, frozen=True, gc=False):
    """What a card order's shop and provider have reported; minor units."""

    amount_minor: int
    # Payment lines, less capture reversals.
    paid_minor: int
    # Accepted refunds and resolutions, less what operators cancelled and what the shop paid another way.
    declared_minor: int
    # Refund and chargeback lines, less their reversals.
    deducted_minor: int
    # Refunds that the shop paid another way. Sellers bear them in addition.
    reimbursed_minor: int = 0
    is_cancelled: bool = False

    @property
    def is_paid(self) -> bool:
        return self.paid_minor >= self.amount_minor and not self.is_cancelled


class Position(Struct, frozen=True, gc=False):
    """Where the money of an order's lines is: paid - deducted = credited - settled + rest. Minor units."""

    # The order's amount less its chargeback; 0 until the order is paid.
    credited_minor: int = 0
    # The part of the declared refunds that the provider has deducted.
    settled_minor: int = 0
    # The buyer's surplus, or if negative the shop's cost.
    rest_minor: int = 0

    @property
    def surplus_minor(self) -> int:
        return max(0, self.rest_minor)

    @property
    def excess_minor(self) -> int:
        return max(0, -self.rest_minor)


def decide_position(totals: Totals) -> Position:
    """Apply deductions to the buyer's surplus, then to declared refunds, to sellers and to the shop."""
    if not totals.is_paid:
        return Position(rest_minor=totals.paid_minor - totals.deducted_minor)
    surplus_minor = totals.paid_minor - totals.amount_minor
    returned_minor = max(0, totals.deducted_minor - surplus_minor)
    settled_minor = min(totals.declared_minor, returned_minor)
    undeclared_minor = totals.amount_minor - totals.declared_minor - totals.reimbursed_minor
    credited_minor = totals.amount_minor - min(returned_minor - settled_minor, undeclared_minor)
    net_minor = totals.paid_minor - totals.deducted_minor
    return Position(credited_minor, settled_minor, net_minor - credited_minor + settled_minor)
