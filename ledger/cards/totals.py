"""
The rule for card orders: sellers bear what the buyer got back, once.

The shop and the provider both report the same money, in either order and in any parts. So no line is paired
with a request. Each order has three sums, and everything that is booked follows from them:

    order 100.00, declared 50.00, deducted 30.00: 30.00 is settled, 20.00 stays reserved; sellers bear 50.00
    order 100.00, declared 50.00, deducted 80.00: 50.00 is settled, 30.00 is a chargeback; sellers bear 80.00
    order 100.00, declared 40.00, paid 60.00: the missing 40.00 counts as deducted, and settles the refund

The shop may assign what is deducted beyond its refunds to some sellers. With splits of 60.00 and 40.00, and a
share of 60.00 for the first seller:

    deducted 60.00: the first seller bears 60.00
    declared 60.00 for that seller, deducted 120.00: the shop bears 60.00, and the second seller nothing

A dispute that names a seller has no amount, so it takes only what no refund or standing share explains:

    the first seller is disputed, deducted 60.00: that seller bears 60.00
    the same with a share of 40.00 for the second, deducted 40.00: the first seller bears nothing

The cases that a shop reports in notices name sellers too; see `ledger.cards.cases`.
"""

from collections.abc import Collection, Mapping, Sequence
from typing import NamedTuple

from msgspec import Struct, structs

from ledger.cards.cases import Case, Deductions, attribute_loss, match_cases, reduce_lines
from ledger.ids import SellerId
from ledger.money import share_out


class Share(Struct, frozen=True, gc=False):
    """The sum of the losses that are assigned or directed to one seller of an order; minor units."""

    seller_id: SellerId
    # The seller's split, less refunds.
    room_minor: int
    standing_minor: int
    withdrawn_minor: int
    # The seller's split while an open dispute names them.
    disputed_minor: int = 0
    # For each won dispute: what awaited reversal, and the order's `reversed_minor` once that has arrived.
    won: tuple[tuple[int, int], ...] = ()
    split_minor: int = 0

    @property
    def refunded_minor(self) -> int:
        """What the shop's refunds and resolutions have taken of this seller's split."""
        return max(0, self.split_minor - self.room_minor)

    def awaited_minor(self, reversed_minor: int) -> int:
        """Return what the provider has yet to reverse of the seller's won disputes."""
        awaited_minor = 0
        for won_minor, until_minor in self.won:
            unreversed_minor = min(won_minor, until_minor - reversed_minor)
            awaited_minor += max(0, unreversed_minor)
        return awaited_minor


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
    # Ordered by seller.
    shares: tuple[Share, ...] = ()
    # Chargeback reversal lines, which `deducted_minor` already allows for.
    reversed_minor: int = 0
    # The part of `deducted_minor` that is chargebacks.
    charged_back_minor: int = 0
    refund_reversed_minor: int = 0
    # Ordered by id. Each seller whom they name has an entry in `shares`.
    cases: tuple[Case, ...] = ()

    @property
    def is_paid(self) -> bool:
        return self.paid_minor >= max(1, self.amount_minor - self.declared_minor) and not self.is_cancelled

    @property
    def assigned_minor(self) -> int:
        """What assignments and won disputes take of the deductions before any case does."""
        return sum(share.standing_minor + share.awaited_minor(self.reversed_minor) for share in self.shares)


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


class _Limits(NamedTuple):
    """
    The most that falls on one seller in each step of the manual's "Which sellers bear it"; minor units.

    A loss fills the fields in this order. Step 5 has none: all sellers share what is left.
    """

    # Step 1: assignments that are not withdrawn.
    assignments_minor: int
    # Step 2: the cases that notices name, and won disputes whose chargeback awaits its reversal.
    notices_and_won_disputes_minor: int
    # Step 3: an open `dispute.opened`, first as far as the seller has money left, then at the shop's cost.
    open_disputes_minor: int
    open_disputes_beyond_room_minor: int
    # Step 4.
    withdrawn_assignments_minor: int


class UnnamedLoss(NamedTuple):
    """What all sellers of an order share, in minor units, and the cases that are part of it."""

    amount_minor: int
    case_ids: Sequence[str] = ()


def overpaid_minor(rest_minor: int, *, is_funded: bool) -> int:
    """
    Return the surplus that a shop is shown: what the buyer paid above the order, and has not got back.

    If 10.00 of a capture of 40.00 is reversed, the other 30.00 is no such surplus: it awaits the rest.
    """
    return max(0, rest_minor) if is_funded else 0


def decide_position(totals: Totals) -> Position:
    """Apply deductions to the buyer's surplus, then to declared refunds, to sellers and to the shop."""
    limits = _find_limits(totals) if totals.is_paid else []
    return _decide_position(totals, limits)


def _decide_position(totals: Totals, limits: Sequence[_Limits]) -> Position:
    if not totals.is_paid:
        return Position(rest_minor=totals.paid_minor - totals.deducted_minor)
    surplus_minor = totals.paid_minor - totals.amount_minor
    returned_minor = max(0, totals.deducted_minor - surplus_minor)
    settled_minor = min(totals.declared_minor, returned_minor)
    loss_minor = returned_minor - settled_minor
    if totals.shares:
        assigned = zip(totals.shares, fill_in_turn(loss_minor, limits), strict=True)
        loss_minor -= sum(max(0, part_minor - share.room_minor) for share, part_minor in assigned)
    undeclared_minor = totals.amount_minor - totals.declared_minor - totals.reimbursed_minor
    credited_minor = totals.amount_minor - min(loss_minor, undeclared_minor)
    net_minor = totals.paid_minor - totals.deducted_minor
    return Position(credited_minor, settled_minor, net_minor - credited_minor + settled_minor)


def divide_loss(totals: Totals, rooms_minor: Mapping[SellerId, int]) -> dict[SellerId, int]:
    """Return what each seller bears once the order is booked as `decide_position` says."""
    limits = _find_limits(totals)
    return _divide_chargeback(totals, _decide_position(totals, limits), rooms_minor, limits)


def divide_chargeback(
    totals: Totals, position: Position, rooms_minor: Mapping[SellerId, int]
) -> dict[SellerId, int]:
    """
    Divide a paid order's chargeback: first by its shares, then in proportion to what each seller has left.

    `rooms_minor` is what each seller would have of the order without the chargeback. Operators' clawbacks
    lower it, and cover what does not fit. `position` is the booked one, which may be waiting for the shop to
    take a part over. That part stays with the named sellers as far as their shares reach.
    """
    return _divide_chargeback(totals, position, rooms_minor, _find_limits(totals))


def _divide_chargeback(
    totals: Totals, position: Position, rooms_minor: Mapping[SellerId, int], limits: Sequence[_Limits]
) -> dict[SellerId, int]:
    chargeback_minor = totals.amount_minor - position.credited_minor
    loss_minor = chargeback_minor + position.excess_minor
    shares = totals.shares
    assigned = fill_in_turn(loss_minor, limits)

    # Each seller bears what is assigned to them, as far as their room reaches.
    bearable = [
        min(assigned_minor, share.room_minor) for share, assigned_minor in zip(shares, assigned, strict=True)
    ]
    borne = _fill(chargeback_minor, bearable)

    # They also keep what waits for the shop, as far as their shares reach.
    spare = [
        min(sum(seller_limits), share.room_minor) - borne_minor
        for share, seller_limits, borne_minor in zip(shares, limits, borne, strict=True)
    ]
    unassigned_minor = loss_minor - sum(assigned)
    waiting_minor = max(0, chargeback_minor - sum(borne) - unassigned_minor)
    kept = _fill(waiting_minor, spare)

    by_shares = dict.fromkeys(rooms_minor, 0)
    for share, borne_minor, kept_minor in zip(shares, borne, kept, strict=True):
        by_shares[share.seller_id] = min(borne_minor + kept_minor, rooms_minor[share.seller_id])

    # The remainder falls on all sellers, in proportion to what each has left.
    remainder_minor = chargeback_minor - sum(borne) - sum(kept)
    unused_rooms = [rooms_minor[seller_id] - share_minor for seller_id, share_minor in by_shares.items()]
    in_proportion = _fill(remainder_minor, unused_rooms)
    return {
        seller_id: by_shares[seller_id] + part_minor
        for seller_id, part_minor in zip(by_shares, in_proportion, strict=True)
    }


def find_unnamed_loss(totals: Totals, exempt_ids: Collection[str] = ()) -> UnnamedLoss:
    """
    Return the part of an order's loss that falls on all sellers, less that of the cases `exempt_ids`.

    If 30.00 of a chargeback of 40.00 is assigned, that is 10.00. A won or failed case adds nothing, since its
    money comes back. Nor is there any once the sellers have lost everything, whoever is named.
    """
    limits = _find_limits(totals)
    position = _decide_position(totals, limits)
    if position.credited_minor <= totals.declared_minor + totals.reimbursed_minor:
        return UnnamedLoss(0)
    loss_minor = totals.amount_minor - position.credited_minor + position.excess_minor
    unnamed_minor = loss_minor - sum(fill_in_turn(loss_minor, limits))
    match = match_cases(totals.cases, find_deductions(totals, assigned_minor=totals.assigned_minor))
    case_ids = []
    for case in totals.cases:
        of_case_minor = max(0, match.taken_minor[case.case_id] - case.named_minor)
        if case.is_reversed or case.case_id in exempt_ids:
            unnamed_minor -= of_case_minor
        elif of_case_minor:
            case_ids.append(case.case_id)
    return UnnamedLoss(unnamed_minor, case_ids) if unnamed_minor > 0 else UnnamedLoss(0)


def divide_awaited(
    totals: Totals, seller_ids: Collection[SellerId], unexplained_minor: int
) -> dict[SellerId, tuple[int, int]]:
    """
    Return the entry of `Share.won` for each seller of a dispute that is won now.

    `unexplained_minor` is the unreversed chargebacks that no resolution or standing share explains. Notices'
    cases and other disputes come first, so that a rejected complaint does not keep their chargeback.
    """
    awaited_minor = sum(share.awaited_minor(totals.reversed_minor) for share in totals.shares)
    others_minor = sum(share.disputed_minor for share in totals.shares if share.seller_id not in seller_ids)
    spare_minor = _find_spare_chargebacks(totals, max(0, unexplained_minor - awaited_minor))
    winning = [share for share in totals.shares if share.seller_id in seller_ids]
    parts = fill_in_turn(
        max(0, spare_minor - others_minor),
        [_dispute_limits(share, share.awaited_minor(totals.reversed_minor)) for share in winning],
    )
    until_minor = totals.reversed_minor + awaited_minor
    won = dict.fromkeys(seller_ids, (0, 0))
    for share, part_minor in zip(winning, parts, strict=True):
        until_minor += part_minor
        won[share.seller_id] = part_minor, until_minor
    return won


def _find_spare_chargebacks(totals: Totals, chargebacks_minor: int) -> int:
    """Return what an order's cases leave of some chargebacks; their sellers may bear more than they state."""
    deductions = find_deductions(totals, assigned_minor=totals.assigned_minor)
    deductions = structs.replace(deductions, chargebacks_minor=chargebacks_minor)
    spare_minor = match_cases(totals.cases, deductions).spare_chargebacks_minor
    without_spare = structs.replace(deductions, chargebacks_minor=chargebacks_minor - spare_minor)
    rooms = _rooms_for_cases(totals)
    borne_with_spare = attribute_loss(totals.cases, rooms, deductions)
    borne_without_spare = attribute_loss(totals.cases, rooms, without_spare)
    return spare_minor - (borne_with_spare - borne_without_spare).total()


def _rooms_for_cases(totals: Totals) -> dict[SellerId, int]:
    return {share.seller_id: share.room_minor - share.standing_minor for share in totals.shares}


def _find_limits(totals: Totals) -> list[_Limits]:
    """Return the limits of each of `totals.shares`."""
    if not totals.shares:
        return []
    of_cases: Mapping[SellerId, int] = {}
    if totals.cases:
        deductions = find_deductions(totals, assigned_minor=totals.assigned_minor)
        of_cases = attribute_loss(totals.cases, _rooms_for_cases(totals), deductions)
    limits = []
    for share in totals.shares:
        won_or_reported_minor = share.awaited_minor(totals.reversed_minor) + of_cases.get(share.seller_id, 0)
        within_room_minor, beyond_room_minor = _dispute_limits(share, won_or_reported_minor)
        limits.append(
            _Limits(
                assignments_minor=share.standing_minor,
                notices_and_won_disputes_minor=won_or_reported_minor,
                open_disputes_minor=within_room_minor,
                open_disputes_beyond_room_minor=beyond_room_minor,
                withdrawn_assignments_minor=share.withdrawn_minor,
            )
        )
    return limits


def find_deductions(
    totals: Totals, *, surplus_minor: int | None = None, assigned_minor: int = 0
) -> Deductions:
    """
    Return what an order's cases have to explain. Its surplus and its declarations explain refund lines first.

    With `surplus_minor`, only that much of the surplus does. `assigned_minor` is what assignments and won
    disputes explain.
    """
    paid_beyond_minor = totals.paid_minor - totals.amount_minor
    counted_minor = paid_beyond_minor if surplus_minor is None else min(paid_beyond_minor, surplus_minor)
    explained_minor = max(0, counted_minor + totals.declared_minor)
    loss_minor = max(0, totals.deducted_minor - explained_minor - assigned_minor)
    own_refunds_minor = totals.declared_minor + totals.reimbursed_minor + max(0, paid_beyond_minor)
    lines = Deductions(
        # What a short payment lacks counts as refunded.
        refunds_minor=totals.deducted_minor - totals.charged_back_minor + max(0, -paid_beyond_minor),
        chargebacks_minor=totals.charged_back_minor,
        own_refunds_minor=own_refunds_minor,
        refund_reversals_minor=totals.refund_reversed_minor,
        chargeback_reversals_minor=totals.reversed_minor,
    )
    refunded = {share.seller_id: share.refunded_minor for share in totals.shares}
    return reduce_lines(totals.cases, lines, loss_minor, refunded)


def _dispute_limits(share: Share, won_or_reported_minor: int) -> tuple[int, int]:
    """Split a disputed amount into what its seller has left, and the rest, which would fall on the shop."""
    unused_room_minor = share.room_minor - share.standing_minor - won_or_reported_minor
    within_room_minor = max(0, min(share.disputed_minor, unused_room_minor))
    return within_room_minor, share.disputed_minor - within_room_minor


def fill_in_turn(amount_minor: int, limits_minor: Sequence[Sequence[int]]) -> list[int]:
    """Divide an amount over everyone's first limit, the rest over their second, and so on."""
    parts = [0] * len(limits_minor)
    for turn in zip(*limits_minor, strict=True):
        added = _fill(amount_minor - sum(parts), turn)
        parts = [sum(pair) for pair in zip(parts, added, strict=True)]
    return parts


def _fill(amount_minor: int, limits_minor: Sequence[int]) -> list[int]:
    """Divide an amount in proportion to some limits, and up to their sum."""
    return share_out(min(amount_minor, sum(limits_minor)), limits_minor)
