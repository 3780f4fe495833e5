"""
Which of a card order's cases only report what the shop has declared itself, so that sellers bear it once.

With 20.00 declared for seller B:

    a refund's notice of 20.00 names B, or nobody: it is that refund
    it names A: it is another refund
    one names B and one nobody: the first is that refund, and the second names nobody
    a dispute of 20.00 names B: it is that refund only if that was a resolution, or if it has failed

So a seller is never charged twice for one refund. If it was a second one, its line names nobody, and waits.
The shop ends that wait by sending the declared refund's missing notice, or by giving that notice shares. The
refund of a surplus needs no shares, and costs the sellers nothing.
"""

from collections import Counter
from collections.abc import Sequence

from msgspec import Struct

from ledger.cards.cases import Case, CaseOutcome, list_standing
from ledger.cards.totals import Totals
from ledger.ids import SellerId


class CaseParts(Struct, gc=False):
    """A standing case's amount, divided by who answers for it; minor units."""

    case: Case
    named_minor: dict[SellerId, int]
    unnamed_minor: int
    # A declared refund, or the refund of a surplus.
    own_minor: int = 0

    @property
    def undeclared_minor(self) -> int:
        return self.case.amount_minor - self.own_minor


def find_failed_minor(totals: Totals) -> int:
    """Return how much of the shop's `refund.requested` has failed, by its notices."""
    failed = [case for case in totals.cases if case.outcome is CaseOutcome.FAILED]
    named = sum_shares(failed)
    failed_minor = sum(case.unnamed_minor for case in failed)
    failed_minor += sum(min(named[share.seller_id], share.requested_minor) for share in totals.shares)
    # The failed refund may be one that the shop has paid another way.
    failed_minor = max(0, failed_minor - totals.reimbursed_minor)
    return min(failed_minor, max(0, totals.declared_minor - totals.resolved_minor))


def split_cases(totals: Totals) -> list[CaseParts]:
    """Return the standing cases, in the order of `list_standing`, each with the part that is declared."""
    cases = [CaseParts(case, dict(case.shares), case.unnamed_minor) for case in list_standing(totals.cases)]
    refunds = [parts for parts in cases if parts.case.is_refund]
    disputes = [parts for parts in cases if not parts.case.is_refund]
    declared_minor = totals.declared_minor + totals.reimbursed_minor
    replaceable_minor = totals.resolved_minor + find_failed_minor(totals)

    unreported = Counter({share.seller_id: share.declared_minor for share in totals.shares})
    declared_minor -= _match_named(refunds, unreported, declared_minor)
    replaceable_minor = min(replaceable_minor, declared_minor)
    replaced_minor = _match_named(disputes, unreported & _find_replaceable(totals), replaceable_minor)

    own_minor = declared_minor - replaced_minor + totals.surplus_minor
    own_minor -= _match_unnamed(refunds, own_minor)
    _match_unnamed(disputes, min(own_minor, replaceable_minor - replaced_minor + totals.surplus_minor))
    return cases


def _find_replaceable(totals: Totals) -> Counter[SellerId]:
    """Return how much of each seller's declared refunds the buyer may get by a dispute instead."""
    failed = [case for case in totals.cases if case.outcome is CaseOutcome.FAILED]
    named = sum_shares(failed)
    unnamed_minor = sum(case.unnamed_minor for case in failed)
    replaceable = Counter[SellerId]()
    for share in totals.shares:
        failed_minor = min(share.requested_minor, named[share.seller_id] + unnamed_minor)
        replaceable[share.seller_id] = share.resolved_minor + failed_minor
    return replaceable


def _match_named(cases: Sequence[CaseParts], unreported: Counter[SellerId], limit_minor: int) -> int:
    """Count shares as declared, deducting them from `unreported`; return their sum."""
    matched_minor = 0
    for parts in cases:
        for seller_id, share_minor in parts.case.shares:
            own_minor = min(share_minor, unreported[seller_id], limit_minor - matched_minor)
            unreported[seller_id] -= own_minor
            parts.named_minor[seller_id] -= own_minor
            parts.own_minor += own_minor
            matched_minor += own_minor
    return matched_minor


def _match_unnamed(cases: Sequence[CaseParts], limit_minor: int) -> int:
    """Count what names nobody as declared, beginning with a case of just that amount; return its sum."""
    matched_minor = 0
    for parts in sorted(cases, key=lambda parts: parts.unnamed_minor != limit_minor):
        own_minor = min(parts.unnamed_minor, limit_minor - matched_minor)
        parts.unnamed_minor -= own_minor
        parts.own_minor += own_minor
        matched_minor += own_minor
    return matched_minor


def sum_shares(cases: Sequence[Case]) -> Counter[SellerId]:
    """Return what some cases name for each seller, also where that is 0."""
    shares_minor = Counter[SellerId]()
    for case in cases:
        shares_minor.update(dict(case.shares))
    return shares_minor
