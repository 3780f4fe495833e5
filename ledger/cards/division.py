"""
The rule for card orders: a seller bears what names them, once. What names nobody waits.

The shop and the provider both report the same money, in either order and in any parts. So no line is paired
with a request, and all that is booked follows from the order's totals:

    order 100.00, declared 50.00, refund lines 30.00: 30.00 is settled, and 20.00 stays reserved
    order 100.00, declared 50.00, refund lines 80.00: 50.00 is settled, and 30.00 is a loss
    order 100.00, declared 40.00, paid 60.00: the missing 40.00 counts as a line, and settles the refund

`ledger.cards.matching` says whose the loss is. With splits of 60.00 for A and 40.00 for B:

    a loss of 40.00 names B: B bears it
    it names nobody: nobody bears it yet, and the order's money waits until the shop names a seller
    a loss of 60.00 names A, for whom 60.00 is declared too: the shop bears it, and B nothing

A later fact moves a booked loss, which can need the shop's money. Suppose all have shared a chargeback of
60.00, A has withdrawn everything, and A is then named. At a commission of 10 %, B gets 21.60 back, which
becomes A's debt. The move waits until the shop's payable platform balance covers that.
"""

from collections.abc import Mapping
from typing import NamedTuple

from ledger.cards.cases import divide_up_to
from ledger.cards.matching import Match, match_deductions
from ledger.cards.totals import Position, Totals
from ledger.ids import SellerId


class Division(NamedTuple):
    """An order's chargeback: its deductions beyond declared refunds, less the shop's cost; minor units."""

    borne_minor: dict[SellerId, int]
    # What only a decision lets all sellers share, apart from the decisions on single cases.
    unnamed_minor: int
    # The part of that which has no decision, and waits.
    undivided_minor: int


def decide_position(totals: Totals) -> Position:
    """Apply deductions to the buyer's surplus, to declared refunds, to sellers and to the shop."""
    net_minor = totals.paid_minor - totals.deducted_minor
    if not totals.is_paid:
        return Position(rest_minor=net_minor)
    if not totals.returned_minor:
        return Position(credited_minor=totals.amount_minor, rest_minor=net_minor - totals.amount_minor)
    match = match_deductions(totals)
    settled_minor = _find_settled(totals, match)
    named = _find_named(totals, match)
    unborne_minor = sum(max(0, named[share.seller_id] - share.room_minor) for share in totals.shares)
    loss_minor = totals.returned_minor - settled_minor - unborne_minor
    undeclared_minor = totals.amount_minor - totals.declared_minor - totals.reimbursed_minor
    credited_minor = totals.amount_minor - min(loss_minor, undeclared_minor)
    return Position(credited_minor, settled_minor, net_minor - credited_minor + settled_minor)


def _find_settled(totals: Totals, match: Match) -> int:
    by_any_minor = min(totals.settled_by_any_minor, totals.declared_minor, totals.returned_minor)
    return max(by_any_minor, match.own_minor.total() - totals.surplus_minor)


def _find_named(totals: Totals, match: Match) -> dict[SellerId, int]:
    """Return what names each of `totals.shares`. A surplus without a line of its own lowers that."""
    loss_minor = totals.returned_minor - _find_settled(totals, match)
    borne = {share.seller_id: match.borne_minor[share.seller_id] for share in totals.shares}
    return divide_up_to(loss_minor, borne)


def find_bearable(totals: Totals, match: Match) -> dict[SellerId, int]:
    """Return what names each of `totals.shares`, as far as that seller has money of the order."""
    named = _find_named(totals, match)
    return {share.seller_id: min(named[share.seller_id], share.room_minor) for share in totals.shares}


def divide_chargeback(totals: Totals, position: Position, rooms_minor: Mapping[SellerId, int]) -> Division:
    """
    Divide a paid order's chargeback among the sellers whom it names.

    All share the rest, in proportion to what they have left, only as far as someone has decided that. An
    order with one seller needs no decision, nor does a loss of all that is left. What sellers shared before
    the upgrade to 0.14 was finalized stays shared.

    `rooms_minor` is what each seller would have of the order without the chargeback. Operators' clawbacks
    lower it, and cover what does not fit. `position` is the booked one, which may be waiting for the shop to
    take a part over.
    """
    match = match_deductions(totals)
    chargeback_minor = totals.amount_minor - position.credited_minor
    named = divide_up_to(chargeback_minor, find_bearable(totals, match))
    borne = {id_: min(named.get(id_, 0), room_minor) for id_, room_minor in rooms_minor.items()}
    unused = {id_: room_minor - borne[id_] for id_, room_minor in rooms_minor.items()}

    rest_minor = chargeback_minor - sum(named.values())
    unnamed_minor = max(0, rest_minor - _sum_shared_cases(totals, match))
    if len(rooms_minor) == 1 or rest_minor >= sum(unused.values()):
        unnamed_minor = 0
    undivided_minor = max(0, unnamed_minor - totals.shared_minor)
    for seller_id, shared_minor in divide_up_to(rest_minor - undivided_minor, unused).items():
        borne[seller_id] += shared_minor
    return Division(borne, unnamed_minor, undivided_minor)


def _sum_shared_cases(totals: Totals, match: Match) -> int:
    shared_minor = 0
    for parts in match.cases:
        case = parts.case
        if case.case_id in totals.shared_case_ids:
            named_minor = sum(parts.named_minor.values()) + case.assigned_minor
            shared_minor += max(0, match.taken_minor[case.case_id] - named_minor)
    return shared_minor
