"""
What a card order's buyer will have paid each seller once the report has caught up with the order's cases.

The report is projected, and `ledger.card_totals` divides it. With splits of 60.00 for A and 40.00 for B:

    A's item is disputed, and no line is booked: the buyer pays A nothing, and B 40.00
    that dispute is won, and its chargeback is not reversed yet: A 60.00, and B 40.00
    the shop has declared a refund of 20.00 for A, and reported its webhook: A 40.00, and B 40.00
"""

from collections import Counter
from collections.abc import Mapping, Sequence

from msgspec import Struct, structs

from ledger.card_cases import Case, deduct_assignments, list_standing
from ledger.card_totals import Share, Totals, decide_position, divide_chargeback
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

    The cases of `totals` have their whole amounts, which the report will deduct.
    """
    rooms_minor = outlook.rooms_minor
    shares = {share.seller_id: share for share in totals.shares}
    for seller_id in {id_ for case in totals.cases for id_, _ in case.shares} - shares.keys():
        room_minor = rooms_minor[seller_id]
        split_minor = room_minor + outlook.requested_minor[seller_id] + outlook.resolved_minor[seller_id]
        shares[seller_id] = Share(seller_id, room_minor, 0, 0, split_minor=split_minor)
    refunds_minor, chargebacks_minor = _project_lines(totals, outlook)
    projected = structs.replace(
        totals,
        paid_minor=max(totals.paid_minor, totals.amount_minor),
        deducted_minor=refunds_minor + chargebacks_minor,
        charged_back_minor=chargebacks_minor,
        shares=tuple(shares[id_] for id_ in sorted(shares)),
        cases=deduct_assignments(totals.cases, outlook.assigned_minor),
    )
    borne = divide_chargeback(projected, decide_position(projected), rooms_minor)
    return {seller_id: minor - borne[seller_id] for seller_id, minor in rooms_minor.items()}


def _project_lines(totals: Totals, outlook: Outlook) -> tuple[int, int]:
    """Return the refunds and the chargebacks that the report will have, less their reversals."""
    short_minor = totals.amount_minor - totals.paid_minor if totals.is_paid else 0
    refunds_minor, more_refunds_minor = _compare(
        [case for case in totals.cases if case.is_refund],
        booked_minor=totals.deducted_minor - totals.charged_back_minor + max(0, short_minor),
        reversed_minor=totals.refund_reversed_minor,
        unreported_minor=_find_unreported(totals, outlook),
    )
    chargebacks_minor, more_chargebacks_minor = _compare(
        [case for case in totals.cases if not case.is_refund],
        booked_minor=totals.charged_back_minor,
        reversed_minor=totals.reversed_minor,
    )
    # A report may list a case under the other kind, so one kind's further lines may be what the other lacks.
    return (
        refunds_minor + max(0, more_refunds_minor + min(0, more_chargebacks_minor)),
        chargebacks_minor + max(0, more_chargebacks_minor + min(0, more_refunds_minor)),
    )


def _compare(
    cases: Sequence[Case], *, booked_minor: int, reversed_minor: int, unreported_minor: int = 0
) -> tuple[int, int]:
    """Return what the cases of one kind announce, and their lines less that, which may be negative."""
    standing = list_standing(cases)
    expected_minor = unreported_minor + sum(case.amount_minor for case in standing if not case.is_estimate)
    more_minor = booked_minor - expected_minor
    if more_minor > 0:
        awaited_minor = sum(case.amount_minor for case in cases if case.is_reversed) - reversed_minor
        more_minor -= min(more_minor, max(0, awaited_minor))
    if more_minor > 0:
        # An amount in another currency counts only until a line states it.
        return expected_minor, more_minor
    estimated_minor = sum(case.amount_minor for case in standing if case.is_estimate)
    return expected_minor + estimated_minor, more_minor - estimated_minor


def _find_unreported(totals: Totals, outlook: Outlook) -> int:
    """
    Return what the shop has declared or assigned, and no case can stand for: one that names B is not A's.

    These take their lines before the cases do, so without those lines a case would seem smaller than it is.
    """
    standing = [case for case in list_standing(totals.cases) if not case.is_estimate]
    refunds, refunds_minor = _sum_shares([case for case in standing if case.is_refund])
    disputes, disputes_minor = _sum_shares([case for case in standing if not case.is_refund])
    requested = Counter(outlook.requested_minor)
    # Negative as far as refunds without shares are left over. What the shop paid another way gets no line.
    requested_minor = max(0, (requested - refunds).total() - totals.reimbursed_minor) - refunds_minor
    other_minor = (Counter(outlook.resolved_minor) - (refunds - requested) - disputes).total()
    other_minor += totals.assigned_minor if refunds or disputes else 0
    return max(0, requested_minor + max(0, other_minor - disputes_minor))


def _sum_shares(cases: Sequence[Case]) -> tuple[Counter[SellerId], int]:
    """Return what some cases name for each seller, and what they leave to nobody."""
    named = sum((Counter(dict(case.shares)) for case in cases), Counter[SellerId]())
    return named, sum(case.amount_minor for case in cases) - named.total()
