"""What a card order's shop and provider have reported, and where its money is. Amounts are minor units."""

from msgspec import Struct

from ledger.cards.cases import Case
from ledger.ids import SellerId


class Share(Struct, frozen=True, gc=False):
    """One seller whom an assignment, a dispute or a case of the order names."""

    seller_id: SellerId
    split_minor: int
    # What the shop's `refund.requested` and its resolutions have taken of the split.
    requested_minor: int = 0
    resolved_minor: int = 0
    # The seller's assignments.
    standing_minor: int = 0
    withdrawn_minor: int = 0
    # An open `dispute.opened` names the seller.
    is_disputed: bool = False

    @property
    def declared_minor(self) -> int:
        return self.requested_minor + self.resolved_minor

    @property
    def room_minor(self) -> int:
        """The split, less declared refunds."""
        return self.split_minor - self.declared_minor


class Totals(Struct, frozen=True, gc=False):
    """The facts from which all of a card order's bookings follow."""

    amount_minor: int
    # Payment lines, less capture reversals.
    paid_minor: int
    # Accepted refunds and resolutions, less what operators cancelled and what the shop paid another way.
    declared_minor: int
    # Refund and chargeback lines, less their reversals.
    deducted_minor: int
    # Refunds that the shop paid another way. Sellers bear them in addition.
    reimbursed_minor: int = 0
    # The part of `declared_minor` that is resolutions.
    resolved_minor: int = 0
    is_cancelled: bool = False
    # Ordered by seller.
    shares: tuple[Share, ...] = ()
    # Chargeback reversal lines, which `deducted_minor` already allows for.
    reversed_minor: int = 0
    # The part of `deducted_minor` that is chargebacks.
    charged_back_minor: int = 0
    refund_reversed_minor: int = 0
    # Ordered by id. Each seller whom they name has an entry in `shares`.
    cases: tuple[Case, ...] = ()
    # The decisions that all sellers share what names nobody: of these cases, and up to this amount beyond.
    shared_case_ids: frozenset[str] = frozenset()
    shared_minor: int = 0
    # How much of the declared refunds any line settles. Releases before 0.14 booked all of them so.
    settled_by_any_minor: int = 0

    @property
    def is_paid(self) -> bool:
        return self.paid_minor >= max(1, self.amount_minor - self.declared_minor) and not self.is_cancelled

    @property
    def surplus_minor(self) -> int:
        return max(0, self.paid_minor - self.amount_minor)

    @property
    def short_minor(self) -> int:
        """What the capture of a paid order lacks. It counts as a refund line."""
        return max(0, self.amount_minor - self.paid_minor) if self.is_paid else 0

    @property
    def refunded_minor(self) -> int:
        """The refund lines, less their reversals."""
        return self.deducted_minor - self.charged_back_minor + self.short_minor

    @property
    def returned_minor(self) -> int:
        """What the buyer has got back of the order's amount."""
        return max(0, self.deducted_minor + self.short_minor - self.surplus_minor)

    @property
    def assigned_minor(self) -> int:
        return sum(share.standing_minor for share in self.shares)


class Position(Struct, frozen=True, gc=False):
    """Where the money of an order's lines is: paid - deducted = credited - settled + rest."""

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


def overpaid_minor(rest_minor: int, *, is_funded: bool) -> int:
    """
    Return the surplus that a shop is shown: what the buyer paid above the order, and has not got back.

    If 10.00 of a capture of 40.00 is reversed, the other 30.00 is no such surplus: it awaits the rest.
    """
    return max(0, rest_minor) if is_funded else 0
