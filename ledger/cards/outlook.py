"""
What a card order's buyer will have paid each seller once the report has caught up with the order's cases.

The report is projected, and `ledger.cards.totals` divides it. With splits of 60.00 for A and 40.00 for B:

    A's item is disputed, and no line is booked: the buyer pays A nothing, and B 40.00
    that dispute is won, and its chargeback is not reversed yet: A 60.00, and B 40.00
    that dispute is lost, its chargeback is booked, and 20.00 of it is returned: A 20.00, and B 40.00
    the shop has declared a refund of 20.00 for A, and reported its webhook: A 40.00, and B 40.00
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
    match_declared,
    match_lines,
)
from ledger.cards.totals import Share, Totals, divide_loss, find_unnamed_loss
from ledger.ids import SellerId
from ledger.money import share_out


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
        kept = _divide(_project(totals, outlook, returned_minor=returned_minor), outlook)
        if _find_disputed_sellers(totals, outlook) <= _compare_with_booked(kept, totals, outlook):
            return kept
    return _divide(_project(totals, outlook, returned_minor=0), outlook)


def find_fully_charged_sellers(totals: Totals, outlook: Outlook) -> set[SellerId]:
    """
    Return the sellers who have nothing more to bear: the booked lines leave them no more than `decide_kept`.

    While the chargebacks add up to less than the disputes, a line is missing, and no seller is returned. The
    cases of `totals` have their whole amounts.
    """
    if not totals.is_paid or _sum_chargebacks(totals) < _sum_disputes(totals):
        return set()
    return _compare_with_booked(decide_kept(totals, outlook), totals, outlook)


def is_loss_shared(totals: Totals, outlook: Outlook) -> bool:
    """
    Return whether several sellers share a loss that names none of them, or will once its line is booked.

    An open complaint or a withdrawn assignment takes such a loss only for now, and so names nobody here. The
    cases of `totals` have their whole amounts.
    """
    if len(outlook.rooms_minor) == 1:
        return False
    if _has_estimate(totals) and not totals.deducted_minor:
        # Only its line will show whether it takes everything.
        return True
    shares = [structs.replace(share, disputed_minor=0, withdrawn_minor=0) for share in totals.shares]
    booked = structs.replace(totals, shares=tuple(shares))
    projected = _project(booked, outlook, returned_minor=0)
    return any(
        find_unnamed_loss(_as_booked(version, outlook)).amount_minor for version in (booked, projected)
    )


def match_booked_lines(totals: Totals) -> Counter[str]:
    """Return how much of the lines each standing case has, by case id, if the oldest takes its own first."""
    standing = sorted(list_standing(totals.cases), key=lambda case: case.occurred_at_us)
    expected = [
        ExpectedLine(case.case_id, case.is_refund, case.amount_minor, may_be_other_kind=True)
        for case in standing
    ]
    match = match_lines(
        expected, refunds_minor=_sum_refunds(totals), chargebacks_minor=totals.charged_back_minor
    )
    return match.taken_minor


def _compare_with_booked(kept: Mapping[SellerId, int], totals: Totals, outlook: Outlook) -> set[SellerId]:
    """
    Return the sellers whom the booked lines leave no more than they will keep.

    While a line may still come, that is certain only for those who have nothing left.
    """
    booked = _divide(totals, outlook)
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
    failed_minor = _find_failed_requests(totals, outlook).total()
    awaited_minor = totals.declared_minor - failed_minor - _sum_refunds(totals)
    if awaited_minor <= 0:
        return False
    resolved = {*outlook.resolved_minor.values(), sum(outlook.resolved_minor.values())}
    charged_back = {case.amount_minor for case in _list_standing_disputes(totals)}
    charged_back.add(totals.charged_back_minor)
    return awaited_minor not in resolved & charged_back


def _divide(totals: Totals, outlook: Outlook) -> dict[SellerId, int]:
    """Return what the lines of `totals` leave each seller."""
    rooms_minor = outlook.rooms_minor
    borne = divide_loss(_as_booked(totals, outlook), rooms_minor)
    return {seller_id: room_minor - borne[seller_id] for seller_id, room_minor in rooms_minor.items()}


def _as_booked(totals: Totals, outlook: Outlook) -> Totals:
    """Return the totals with a share for each named seller, and their cases less their assignments."""
    shares = {share.seller_id: share for share in totals.shares}
    # A notice that waits may name a seller who has no share yet.
    for seller_id in _sum_shares(totals.cases).keys() - shares.keys():
        room_minor = outlook.rooms_minor[seller_id]
        split_minor = room_minor + outlook.requested_minor[seller_id] + outlook.resolved_minor[seller_id]
        shares[seller_id] = Share(
            seller_id, room_minor, standing_minor=0, withdrawn_minor=0, split_minor=split_minor
        )
    return structs.replace(
        totals,
        shares=tuple(shares[seller_id] for seller_id in sorted(shares)),
        cases=deduct_assignments(totals.cases, outlook.assigned_minor),
    )


def _sum_refunds(totals: Totals) -> int:
    """Return the refund lines, less their reversals. What a short payment lacks counts as refunded."""
    short_minor = max(0, totals.amount_minor - totals.paid_minor) if totals.is_paid else 0
    return totals.deducted_minor - totals.charged_back_minor + short_minor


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
    return set(outlook.rooms_minor if _sum_unnamed(disputes) else _sum_shares(disputes))


def _project(totals: Totals, outlook: Outlook, *, returned_minor: int) -> Totals:
    """Return the totals that the report will have: what the cases announce, and the lines beyond that."""
    booked_refunds_minor = _sum_refunds(totals)
    refunds = _expect_lines(
        totals.cases,
        CaseKind.REFUND,
        other_minor=_find_unreported(totals, outlook),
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


def _find_unreported(totals: Totals, outlook: Outlook) -> int:
    """
    Return what the shop has declared or assigned, and no case can stand for: one that names B is not A's.

    These take their lines before the cases do, so without those lines a case would seem smaller than it is.
    A request is paid as a refund. A resolution may end as a chargeback, and so may a request that has failed.
    """
    standing = [case for case in list_standing(totals.cases) if not case.is_estimate]
    refunds = [case for case in standing if case.is_refund]
    disputes = [case for case in standing if not case.is_refund]
    declared = Counter(outlook.requested_minor) + Counter(outlook.resolved_minor)
    of_any_kind = Counter(outlook.resolved_minor) + _find_failed_requests(totals, outlook)

    # A seller's refund cases report their requests first.
    unreported = match_declared(refunds, declared).unreported_minor
    of_any_kind &= unreported
    # What the shop paid another way gets no line.
    requested_minor = max(0, (unreported - of_any_kind).total() - totals.reimbursed_minor)

    other_minor = match_declared(disputes, of_any_kind).unreported_minor.total()
    if _sum_shares(standing).total():
        other_minor += totals.assigned_minor
    other_minor = max(0, other_minor - _sum_unnamed(disputes))
    return max(0, requested_minor + other_minor - _sum_unnamed(refunds))


def _find_failed_requests(totals: Totals, outlook: Outlook) -> Counter[SellerId]:
    """Return how much of each seller's requested refunds has failed. A case without shares is divided."""
    # The failed refund may be one that the shop has paid another way.
    if totals.reimbursed_minor or _has_estimate(totals):
        return Counter()
    failed = [case for case in totals.cases if case.outcome is CaseOutcome.FAILED and not case.is_estimate]
    others = match_declared(failed, outlook.requested_minor).unreported_minor
    unnamed_minor = min(_sum_unnamed(failed), others.total())
    unnamed = Counter(dict(zip(others, share_out(unnamed_minor, list(others.values())), strict=True)))
    return Counter(outlook.requested_minor) - others + unnamed


def _sum_shares(cases: Sequence[Case]) -> Counter[SellerId]:
    """Return what some cases name for each seller, also where that is 0."""
    shares_minor = Counter[SellerId]()
    for case in cases:
        shares_minor.update(dict(case.shares))
    return shares_minor


def _sum_unnamed(cases: Sequence[Case]) -> int:
    """Return what some cases leave to nobody."""
    return sum(case.amount_minor for case in cases) - _sum_shares(cases).total()
