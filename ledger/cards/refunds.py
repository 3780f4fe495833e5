"""
Which part of each seller's card loss is a refund, and which a chargeback. This moves no money.

An order's lines say how much is a refund, and its cases say whose. With splits of 60.00 for A and 40.00 for
B, a chargeback of 30.00 and a refund of 10.00:

    both name nobody: 6.00 of A's 24.00 is a refund, and 4.00 of B's 16.00
    the chargeback names B, and the refund A: all of A's 10.00 is a refund, and none of B's 30.00
"""

from collections import Counter
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from msgspec import structs

from ledger.cards.cases import Case, divide_taken, match_cases
from ledger.cards.totals import Totals, fill_in_turn, find_deductions
from ledger.ids import SellerId


class SellerLoss(NamedTuple):
    """What one seller bears of an order's loss; minor units."""

    share_minor: int
    # What is booked so far, of each kind.
    refunded_minor: int
    charged_back_minor: int


class _Limits(NamedTuple):
    """The parts of one seller's share, in the order in which they count as refunds; minor units."""

    named_by_refunds_minor: int
    # These three have no case. A booking keeps its kind as long as the order's lines allow that.
    booked_as_refund_minor: int
    unbooked_minor: int
    booked_as_chargeback_minor: int
    named_by_disputes_minor: int


def divide_refunds(
    totals: Totals, losses: Mapping[SellerId, SellerLoss], assignments: Mapping[str, Mapping[SellerId, int]]
) -> dict[SellerId, int]:
    """
    Return how much of each seller's share is a refund.

    `assignments` has the shares that are assigned under each case's id, which the cases of `totals` lack.
    """
    cases = [_with_assignment(case, assignments.get(case.case_id, {})) for case in totals.cases]
    deductions = find_deductions(structs.replace(totals, cases=tuple(cases)))
    taken_minor = match_cases(cases, deductions).taken_minor
    of_refunds = _sum_taken([case for case in cases if case.is_refund], taken_minor)
    of_disputes = _sum_taken([case for case in cases if not case.is_refund], taken_minor)
    for share in totals.shares:
        of_disputes[share.seller_id] += share.disputed_minor + share.awaited_minor(totals.reversed_minor)
    limits = [_find_limits(loss, of_refunds[id_], of_disputes[id_]) for id_, loss in losses.items()]

    # The shop may bear some lines, so a dispute's sellers count a refund only if the chargebacks fall short.
    loss_minor = sum(loss.share_minor for loss in losses.values())
    undisputed_minor = loss_minor - sum(limit.named_by_disputes_minor for limit in limits)
    refunds_minor = min(deductions.refunds_minor, undisputed_minor)
    beyond_chargebacks_minor = loss_minor - deductions.chargebacks_minor
    parts = fill_in_turn(max(refunds_minor, beyond_chargebacks_minor), limits)
    return dict(zip(losses, parts, strict=True))


def _with_assignment(case: Case, shares: Mapping[SellerId, int]) -> Case:
    """Return a case as if its notices had named the sellers to whom it is assigned."""
    if not shares:
        return case
    return structs.replace(
        case,
        amount_minor=case.amount_minor + case.assigned_minor,
        assigned_minor=0,
        shares=tuple(sorted(shares.items())),
    )


def _sum_taken(cases: Sequence[Case], taken_minor: Counter[str]) -> Counter[SellerId]:
    borne = Counter[SellerId]()
    for case in cases:
        borne.update(divide_taken(case, taken_minor[case.case_id]))
    return borne


def _find_limits(loss: SellerLoss, of_refunds_minor: int, of_disputes_minor: int) -> _Limits:
    refunds_minor = min(of_refunds_minor, loss.share_minor)
    disputes_minor = min(of_disputes_minor, loss.share_minor - refunds_minor)
    unnamed_minor = loss.share_minor - refunds_minor - disputes_minor
    other_refunds_minor = max(0, loss.refunded_minor - refunds_minor)
    other_chargebacks_minor = max(0, loss.charged_back_minor - disputes_minor)
    as_refund_minor = min(other_refunds_minor, unnamed_minor)
    as_chargeback_minor = min(other_chargebacks_minor, unnamed_minor - as_refund_minor)
    return _Limits(
        named_by_refunds_minor=refunds_minor,
        booked_as_refund_minor=as_refund_minor,
        unbooked_minor=unnamed_minor - as_refund_minor - as_chargeback_minor,
        booked_as_chargeback_minor=as_chargeback_minor,
        named_by_disputes_minor=disputes_minor,
    )
