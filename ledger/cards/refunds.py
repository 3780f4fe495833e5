"""
Which part of each seller's card loss is a refund, and which a chargeback. This moves no money.

An order's lines say how much is a refund, and its cases say whose. With splits of 60.00 for A and 40.00 for
B, a chargeback of 30.00 and a refund of 10.00:

    all sellers share both: 6.00 of A's 24.00 is a refund, and 4.00 of B's 16.00
    the chargeback names B, and the refund A: all of A's 10.00 is a refund, and none of B's 30.00
"""

from collections import Counter
from collections.abc import Mapping
from typing import NamedTuple

from ledger.cards.cases import CaseKind, divide_up_to
from ledger.cards.matching import match_deductions
from ledger.cards.totals import Totals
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
    totals: Totals,
    losses: Mapping[SellerId, SellerLoss],
    assignments: Mapping[str, Mapping[SellerId, int]],
    *,
    undivided_minor: int,
) -> Counter[SellerId]:
    """
    Return how much of each seller's share is a refund.

    `assignments` has the shares that are assigned under each case's id, which the cases of `totals` lack.
    """
    match = match_deductions(totals)
    of_refunds = Counter[SellerId]()
    of_disputes = Counter(
        {share.seller_id: share.split_minor for share in totals.shares if share.is_disputed}
    )
    for case in totals.cases:
        shares = assignments.get(case.case_id) or dict(case.shares)
        of_kind = of_refunds if case.is_refund else of_disputes
        of_kind.update(divide_up_to(match.taken_minor[case.case_id], shares))
    limits = {id_: _find_limits(loss, of_refunds[id_], of_disputes[id_]) for id_, loss in losses.items()}

    refund_lines_minor = totals.refunded_minor - match.own_minor[CaseKind.REFUND]
    refund_lines_minor -= min(undivided_minor, match.unnamed_minor[CaseKind.REFUND])
    chargeback_lines_minor = totals.charged_back_minor - match.own_minor[CaseKind.DISPUTE]
    # The shop may bear some lines, so a dispute's sellers count a refund only if the chargebacks fall short.
    loss_minor = sum(loss.share_minor for loss in losses.values())
    undisputed_minor = loss_minor - sum(limit.named_by_disputes_minor for limit in limits.values())
    refunds_minor = max(min(refund_lines_minor, undisputed_minor), loss_minor - chargeback_lines_minor)

    refunded = Counter[SellerId]()
    for turn in zip(*limits.values(), strict=True):
        refunded.update(divide_up_to(refunds_minor - refunded.total(), dict(zip(limits, turn, strict=True))))
    return refunded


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
