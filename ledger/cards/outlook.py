"""
What a card order's buyer will have paid each seller once the report has caught up with the order's cases.

The report is projected, and `ledger.cards.division` divides it. With splits of 60.00 for A and 40.00 for B:

    A's item is disputed, and no line is booked: the buyer pays A nothing, and B 40.00
    that dispute is won, and its chargeback is not reversed yet: A 60.00, and B 40.00
    that dispute is lost, its chargeback is booked, and 20.00 of it is returned: A 20.00, and B 40.00
    the shop has declared a refund of 20.00 for A, and reported its webhook: A 40.00, and B 40.00
    a refund of 30.00 names nobody: A 30.00, and B 10.00, because either may bear all of it
"""

from collections import Counter
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from msgspec import Struct, structs

from ledger.cards.cases import (
    Case,
    CaseKind,
    CaseOutcome,
    ExpectedLine,
    deduct_assignments,
    find_unreversed,
    list_standing,
    match_lines,
)
from ledger.cards.division import Division, decide_position, divide_chargeback
from ledger.cards.matching import match_deductions
from ledger.cards.own_refunds import find_failed_minor, split_cases, sum_shares
from ledger.cards.totals import Share, Totals
from ledger.ids import SellerId


class Outlook(Struct, frozen=True, gc=False):
    """What the projection needs beside an order's totals; minor units."""

    # Each seller's split, less declared refunds.
    rooms_minor: Mapping[SellerId, int]
    # What `refund.requested` and resolutions have declared. A resolution may end as a chargeback instead.
    requested_minor: Mapping[SellerId, int]
    resolved_minor: Mapping[SellerId, int]
    # What is assigned under each case's id.
    assigned_minor: Mapping[str, int]


def decide_kept(totals: Totals, outlook: Outlook) -> dict[SellerId, int]:
    """
    Return what the buyer still pays for each seller's part. An unfunded order counts as paid.

    The cases of `totals` have their whole amounts, which the report will deduct. A part that the provider has
    returned of a dispute counts only once that dispute's sellers have nothing more to bear.
    """
    if returned_minor := _find_returned(totals):
        kept = _find_left(_project(totals, outlook, returned_minor=returned_minor), outlook)
        if _find_disputed_sellers(totals, outlook) <= _compare_with_booked(kept, totals, outlook):
            return kept
    return _find_left(_project(totals, outlook, returned_minor=0), outlook)


def find_fully_charged_sellers(totals: Totals, outlook: Outlook) -> set[SellerId]:
    """
    Return the sellers who have nothing more to bear: the booked lines leave them no more than `decide_kept`.

    While the chargebacks add up to less than the disputes, a line is missing, and no seller is returned. The
    cases of `totals` have their whole amounts.
    """
    if not totals.is_paid or _sum_chargebacks(totals) < _sum_disputes(totals):
        return set()
    return _compare_with_booked(decide_kept(totals, outlook), totals, outlook)


def is_loss_unnamed(totals: Totals, outlook: Outlook) -> bool:
    """
    Return whether a loss lacks its sellers' names, or will once its line is booked.

    That includes what an earlier release has let all share while it asked for them. The cases of `totals`
    have their whole amounts.
    """
    if len(outlook.rooms_minor) == 1:
        return False
    if _has_estimate(totals) and not totals.deducted_minor:
        # Only its line will show whether it takes everything.
        return True
    versions = [_project(totals, outlook, returned_minor=0)]
    if totals.is_paid:
        versions.append(totals)
    return any(_divide(version, outlook).unnamed_minor for version in versions)


def match_booked_lines(totals: Totals) -> Counter[str]:
    """Return how much of the lines each standing case has, by case id, if the oldest takes its own first."""
    standing = sorted(list_standing(totals.cases), key=lambda case: case.occurred_at_us)
    expected = [
        ExpectedLine(case.case_id, case.is_refund, case.amount_minor, may_be_other_kind=True)
        for case in standing
    ]
    match = match_lines(
        expected, refunds_minor=totals.refunded_minor, chargebacks_minor=totals.charged_back_minor
    )
    return match.taken_minor


def _compare_with_booked(kept: Mapping[SellerId, int], totals: Totals, outlook: Outlook) -> set[SellerId]:
    """
    Return the sellers whom the booked lines leave no more than they will keep.

    While a line may still come, that is certain only for those who have nothing left.
    """
    booked = _find_left(totals, outlook)
    if _has_estimate(totals) or _awaits_chargeback(totals) or _awaits_declared_refund(totals, outlook):
        return {seller_id for seller_id, left_minor in booked.items() if not left_minor}
    return {seller_id for seller_id, left_minor in booked.items() if left_minor <= kept[seller_id]}


def _has_estimate(totals: Totals) -> bool:
    """A case in another currency has an unknown amount, so its line may pass for any other."""
    return any(case.stands and case.is_estimate for case in totals.cases)


def _awaits_chargeback(totals: Totals) -> bool:
    """A chargeback that is reversed, and not just returned in part, may be followed by a second one."""
    disputed_minor = sum(case.amount_minor for case in _list_standing_disputes(totals))
    return totals.charged_back_minor + _find_returned(totals) < disputed_minor


def _awaits_declared_refund(totals: Totals, outlook: Outlook) -> bool:
    """
    Return whether a declared refund may still get a line. Until then it takes a chargeback in its place.

    A request that has failed gets none. Nor does a resolution beside a chargeback of just its amount.
    """
    booked = as_booked(totals, outlook)
    own_lines_minor = match_deductions(booked).own_minor[CaseKind.REFUND]
    awaited_minor = totals.declared_minor - find_failed_minor(booked) - own_lines_minor
    if awaited_minor <= 0:
        return False
    resolved = {*outlook.resolved_minor.values(), sum(outlook.resolved_minor.values())}
    charged_back = {case.amount_minor for case in _list_standing_disputes(totals)}
    charged_back.add(totals.charged_back_minor)
    # The refund lines may include that of a surplus.
    return {awaited_minor, awaited_minor + totals.surplus_minor}.isdisjoint(resolved & charged_back)


def _divide(totals: Totals, outlook: Outlook) -> Division:
    booked = as_booked(totals, outlook)
    return divide_chargeback(booked, decide_position(booked), outlook.rooms_minor)


def _find_left(totals: Totals, outlook: Outlook) -> dict[SellerId, int]:
    """Return the least that the lines of `totals` leave each seller, whoever is named later."""
    division = _divide(totals, outlook)
    return {
        seller_id: max(0, room_minor - division.borne_minor[seller_id] - division.undivided_minor)
        for seller_id, room_minor in outlook.rooms_minor.items()
    }


def as_booked(totals: Totals, outlook: Outlook) -> Totals:
    """Return the totals with a share for each named seller, and their cases less their assignments."""
    shares = {share.seller_id: share for share in totals.shares}
    # A notice that waits may name a seller who has no share yet.
    for seller_id in sum_shares(totals.cases).keys() - shares.keys():
        requested_minor = outlook.requested_minor[seller_id]
        resolved_minor = outlook.resolved_minor[seller_id]
        split_minor = outlook.rooms_minor[seller_id] + requested_minor + resolved_minor
        shares[seller_id] = Share(seller_id, split_minor, requested_minor, resolved_minor)
    return structs.replace(
        totals,
        shares=tuple(shares[seller_id] for seller_id in sorted(shares)),
        cases=deduct_assignments(totals.cases, outlook.assigned_minor),
    )


def _sum_chargebacks(totals: Totals) -> int:
    """Return the chargeback lines, also those that are reversed."""
    return totals.charged_back_minor + totals.reversed_minor


def _sum_disputes(totals: Totals) -> int:
    return sum(case.amount_minor for case in totals.cases if case.kind is CaseKind.DISPUTE)


def _list_standing_disputes(totals: Totals) -> list[Case]:
    return [case for case in totals.cases if case.stands and not case.is_refund]


def _find_returned(totals: Totals) -> int:
    """
    Return what the provider has given back of disputes that are over and not won; 0 in any doubt.

    Stripe reports a partly won dispute as lost with its whole amount, and reverses a part of its chargeback.
    """
    disputes = _list_standing_disputes(totals)
    if _sum_chargebacks(totals) != _sum_disputes(totals):
        return 0
    if _has_estimate(totals) or any(case.outcome is CaseOutcome.OPEN for case in disputes):
        return 0
    if any(totals.reversed_minor >= case.amount_minor for case in disputes):
        # That one may have been reversed in full, and then a second chargeback is coming.
        return 0
    if len({frozenset(dict(case.shares)) for case in disputes}) != 1:
        # Nothing shows whose money was returned.
        return 0
    won_minor = _sum_disputes(totals) - sum(case.amount_minor for case in disputes)
    return max(0, totals.reversed_minor - won_minor)


def _find_disputed_sellers(totals: Totals, outlook: Outlook) -> set[SellerId]:
    """Return who may bear the standing disputes: all sellers, if a part of one names nobody."""
    disputes = _list_standing_disputes(totals)
    return set(outlook.rooms_minor if _sum_unnamed(disputes) else sum_shares(disputes))


def _project(totals: Totals, outlook: Outlook, *, returned_minor: int) -> Totals:
    """Return the totals that the report will have: what the cases announce, and the lines beyond that."""
    booked_refunds_minor = totals.refunded_minor
    refunds = _expect_lines(
        totals.cases,
        CaseKind.REFUND,
        other_minor=_find_unreported_assignments(as_booked(totals, outlook)),
        booked_minor=booked_refunds_minor,
        reversals_minor=totals.refund_reversed_minor,
    )
    chargebacks = _expect_lines(
        totals.cases,
        CaseKind.DISPUTE,
        other_minor=-returned_minor,
        booked_minor=totals.charged_back_minor,
        reversals_minor=totals.reversed_minor,
    )
    match = match_lines(
        [*refunds, *chargebacks],
        refunds_minor=booked_refunds_minor,
        chargebacks_minor=totals.charged_back_minor,
    )
    refunds_minor = refunds.lasting_minor + match.spare_refunds_minor
    chargebacks_minor = chargebacks.lasting_minor + match.spare_chargebacks_minor
    return structs.replace(
        totals,
        paid_minor=max(totals.paid_minor, totals.amount_minor),
        deducted_minor=refunds_minor + chargebacks_minor,
        charged_back_minor=chargebacks_minor,
    )


class _LinesOfKind(NamedTuple):
    """The lines that the cases of one kind announce, in the order in which they take booked ones."""

    standing: ExpectedLine
    unreversed: ExpectedLine
    estimated: ExpectedLine

    @property
    def lasting_minor(self) -> int:
        return self.standing.amount_minor + self.estimated.amount_minor


def _expect_lines(
    cases: Sequence[Case], kind: CaseKind, *, other_minor: int, booked_minor: int, reversals_minor: int
) -> _LinesOfKind:
    """`other_minor` is what the lines will have beyond the standing cases, and may be negative."""
    standing = [case for case in cases if case.stands and case.kind is kind]
    standing_minor = other_minor + sum(case.amount_minor for case in standing if not case.is_estimate)
    unreversed_minor = sum(find_unreversed(cases, kind, reversals_minor).values())
    estimated_minor = 0
    if booked_minor <= standing_minor + unreversed_minor:
        # An amount in another currency counts only until a line states it.
        estimated_minor = sum(case.amount_minor for case in standing if case.is_estimate)
    is_refund = kind is CaseKind.REFUND
    return _LinesOfKind(
        standing=ExpectedLine(None, is_refund, standing_minor, may_be_other_kind=True),
        unreversed=ExpectedLine(None, is_refund, unreversed_minor, may_be_other_kind=False),
        estimated=ExpectedLine(None, is_refund, estimated_minor, may_be_other_kind=True),
    )


def _find_unreported_assignments(totals: Totals) -> int:
    """Return what is assigned beside cases that name sellers, which would otherwise take its lines."""
    cases = [parts for parts in split_cases(totals) if not parts.case.is_estimate]
    if not any(parts.case.shares for parts in cases):
        return 0
    reported_minor = sum(parts.case.assigned_minor + parts.unnamed_minor for parts in cases)
    if totals.assigned_minor <= reported_minor:
        return 0
    # A declared refund without a notice may take them too.
    declared_minor = max(0, totals.declared_minor - sum(parts.own_minor for parts in cases))
    return totals.assigned_minor - reported_minor + declared_minor


def _sum_unnamed(cases: Sequence[Case]) -> int:
    return sum(case.unnamed_minor for case in cases)
