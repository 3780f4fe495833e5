"""A card order as it is booked, and how settlement lines change its totals."""

from collections import defaultdict
from collections.abc import Iterable, Mapping
from typing import Final
from uuid import UUID

from msgspec import Struct, structs

from ledger.cards.cases import Case, deduct_assignments
from ledger.cards.division import decide_position
from ledger.cards.totals import Position, Share, Totals
from ledger.ids import OrderId, SellerId, ShopId
from schemas.provider_settled import LineKind

_K = LineKind
_PAYS: Final = (_K.PAYMENT, _K.CAPTURE_REVERSAL)


# A line's id, kind and gross amount. If all three recur, the provider has repeated the line.
LineIdentity = tuple[str, str, int]


class CardOrder(Struct, frozen=True, gc=False):
    """An order that is paid through a provider; minor units."""

    payment_id: UUID
    shop_id: ShopId
    order_id: OrderId
    currency: str
    # Of the lines that are applied, and what is booked for them.
    totals: Totals
    position: Position
    # False while the order is booked by pairing.
    follows_totals: bool
    was_reversed: bool
    # Released without funding and not clawed back: the shop's risk, which funding the order ends.
    exposed_minor: int
    # The refunds that wait for their line, oldest first, each with its open amount.
    refunds: tuple[tuple[UUID, int], ...]
    # The part of a chargeback that pairing took from open refunds.
    taken_from_refunds_minor: int
    # The lines that were applied to it.
    applied: tuple[LineIdentity, ...]
    # The shares of `totals` once the assignments, withdrawals and disputes that wait for cover are booked.
    requested_shares: tuple[Share, ...] = ()
    requested_cases: tuple[Case, ...] = ()
    # What is assigned under each case's id, and not withdrawn. The cases of `totals` are booked without it.
    assignments: Mapping[str, Mapping[SellerId, int]] = {}

    @property
    def assigned_minor(self) -> dict[str, int]:
        return {case_id: sum(shares.values()) for case_id, shares in self.assignments.items()}

    @property
    def requested_totals(self) -> Totals:
        """The totals to book, whose cases are reduced by their assignments."""
        return self.with_cases(deduct_assignments(self.requested_cases, self.assigned_minor))

    def with_cases(self, cases: Iterable[Case]) -> Totals:
        """Return its totals with the requested shares, and with these cases as they are."""
        return structs.replace(self.totals, shares=self.requested_shares, cases=tuple(cases))

    @property
    def is_paid(self) -> bool:
        """Whether it is booked as paid. A refund that completes a short payment precedes that booking."""
        totals = self.totals
        return totals.is_paid and (
            totals.paid_minor >= totals.amount_minor or self.position.credited_minor > 0
        )

    @property
    def chargeback_minor(self) -> int:
        return find_chargeback(self.totals, self.position) if self.is_paid else 0

    def with_refund(self, parts_minor: Mapping[SellerId, int], *, is_resolution: bool) -> CardOrder:
        """Return the order after a refund has taken over its own lines; the shop's cost is unchanged."""
        position = self.position
        refund_minor = sum(parts_minor.values())
        shares = tuple(
            _add_refund(share, parts_minor.get(share.seller_id, 0), is_resolution=is_resolution)
            for share in self.totals.shares
        )
        totals = structs.replace(
            self.totals,
            declared_minor=self.totals.declared_minor + refund_minor,
            resolved_minor=self.totals.resolved_minor + (refund_minor if is_resolution else 0),
            shares=shares,
        )
        own_lines_minor = max(0, decide_position(totals).settled_minor - position.settled_minor)
        offset_minor = min(own_lines_minor, refund_minor, self.chargeback_minor)
        return structs.replace(
            self,
            totals=totals,
            position=Position(
                credited_minor=position.credited_minor + offset_minor,
                settled_minor=position.settled_minor + offset_minor,
                rest_minor=position.rest_minor,
            ),
        )

    @property
    def overcharged_minor(self) -> int:
        """What pairing has cost the sellers beyond what the totals would."""
        totals = self.totals
        undeclared_minor = totals.amount_minor - totals.declared_minor - totals.reimbursed_minor
        borne_minor = min(self.chargeback_minor - self.taken_from_refunds_minor, undeclared_minor)
        return max(0, borne_minor - find_chargeback(totals, decide_position(totals)))


def _add_refund(share: Share, refund_minor: int, *, is_resolution: bool) -> Share:
    if is_resolution:
        return structs.replace(share, resolved_minor=share.resolved_minor + refund_minor)
    return structs.replace(share, requested_minor=share.requested_minor + refund_minor)


def find_chargeback(totals: Totals, position: Position) -> int:
    """Return what a position takes from the sellers beyond their declared refunds; minor units."""
    return totals.amount_minor - position.credited_minor if totals.is_paid else 0


def add_lines(totals: Totals, lines: Iterable[tuple[str, int]]) -> Totals:
    """Return the totals with these further lines, each given as its kind and gross amount."""
    gross: dict[str, int] = defaultdict(int)
    for kind, gross_minor in lines:
        gross[kind] += gross_minor
    paid_minor = sum(gross[kind] for kind in _PAYS)
    return structs.replace(
        totals,
        paid_minor=totals.paid_minor + paid_minor,
        deducted_minor=totals.deducted_minor + paid_minor - sum(gross.values()),
        reversed_minor=totals.reversed_minor + gross[_K.CHARGEBACK_REVERSAL],
        charged_back_minor=totals.charged_back_minor - gross[_K.CHARGEBACK] - gross[_K.CHARGEBACK_REVERSAL],
        refund_reversed_minor=totals.refund_reversed_minor + gross[_K.REFUND_REVERSAL],
    )
