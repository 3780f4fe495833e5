"""
Whose loss each of a card order's deductions is.

A report's lines name no seller, and Holdfast keeps only their sums by kind: refunds and chargebacks, each
less its reversals. These take from the sums, in turn:

    1. lost and refunded cases, then open ones, each from its own kind, as far as assignments leave lines
    2. assignments, from either kind
    3. declared refunds without a notice: refund lines, and for resolutions and failed refunds chargebacks
    4. ended, won and failed cases, from their own kind
    5. cases that still lack a line, from the other kind, under which a report may list them
    6. open disputes that name sellers, and then withdrawn assignments that await their reversal

What is left names nobody. With splits of 60.00 for A and 40.00 for B:

    a dispute names A, and a refund B; the report has a refund of 40.00: B bears 40.00, and A nothing
    the same with a request of 40.00 for A: B still bears 40.00, and the request awaits its line
    the report has another refund of 50.00: 40.00 settles the request, and 10.00 names nobody

If a case or an assignment takes the line that had settled a declared refund, that refund is reserved again,
without an event.
"""

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from itertools import product
from typing import Final

from ledger.cards.cases import Case, CaseKind, CaseOutcome, divide_up_to, find_unreversed
from ledger.cards.own_refunds import CaseParts, find_failed_minor, split_cases
from ledger.cards.totals import Totals
from ledger.ids import SellerId

_REFUND: Final = CaseKind.REFUND
_DISPUTE: Final = CaseKind.DISPUTE
_OTHER_KIND: Final = {_REFUND: _DISPUTE, _DISPUTE: _REFUND}


@dataclass(slots=True)
class Match:
    """Who has taken an order's lines; minor units. Lines are counted by the kind of case that causes them."""

    cases: Sequence[CaseParts]
    # The lines of declared refunds and of the surplus.
    own_minor: Counter[CaseKind] = field(default_factory=Counter)
    assigned_minor: int = 0
    # What each case has taken beyond its declared part, by case id.
    taken_minor: Counter[str] = field(default_factory=Counter)
    # It may exceed what a seller has left of the order.
    borne_minor: Counter[SellerId] = field(default_factory=Counter)
    unnamed_minor: Counter[CaseKind] = field(default_factory=Counter)

    def has_line(self, parts: CaseParts) -> bool:
        """Return whether a case has its undeclared part. Any line is enough for another currency."""
        taken_minor = self.taken_minor[parts.case.case_id]
        if parts.case.is_estimate and (taken_minor or parts.own_minor):
            return True
        return taken_minor >= parts.undeclared_minor


def match_deductions(totals: Totals) -> Match:
    """Return who bears each part of a paid order's deductions."""
    lines = _Lines(totals)
    cases = lines.match.cases
    ended = [parts for parts in cases if parts.case.outcome is CaseOutcome.ENDED]
    final = [parts for parts in cases if parts.case.is_final_loss]
    open_cases = [parts for parts in cases if parts.case.outcome is CaseOutcome.OPEN]

    lines.give_to_own_refunds(totals.short_minor)
    lines.give_to_cases(final)
    lines.give_to_cases(open_cases)
    # An assignment reopens no refund of its own seller, who bears the line either way.
    lines.give_to_own_refunds(sum(share.declared_minor for share in totals.shares if share.standing_minor))
    lines.give_to_assignments()
    lines.give_to_own_refunds(totals.declared_minor + totals.surplus_minor)
    lines.give_doubtful_parts([*final, *open_cases])
    lines.give_to_cases(ended)
    lines.give_to_reversed_cases()
    for parts in (*final, *open_cases):
        lines.give_other_kind(parts)
    lines.give_to_open_disputes()
    lines.give_to_withdrawn_assignments()
    return lines.finish()


class _Lines:
    """An order's lines while they are matched; minor units."""

    def __init__(self, totals: Totals) -> None:
        self._totals = totals
        self.match = Match(split_cases(totals))
        self._spare = Counter({_REFUND: totals.refunded_minor, _DISPUTE: totals.charged_back_minor})
        # Those of cases that name nobody. Only an assignment or a declared refund can still explain them.
        self._of_unnamed_cases = Counter[CaseKind]()
        # What the sellers of each case have taken.
        self._named = Counter[str]()
        # Until they are matched, cases leave this much to the assignments that have no case.
        self._kept_minor = totals.assigned_minor - sum(case.assigned_minor for case in totals.cases)
        self._doubtful_minor = _find_doubtful(totals, self.match.cases)

    def give_to_cases(self, cases: Sequence[CaseParts]) -> None:
        match = self.match
        for parts in cases:
            case = parts.case
            own_minor = min(parts.own_minor, self._find_own_lacking())
            match.own_minor[case.kind] += self._take(case.kind, own_minor)
            doubtful_minor = (
                0 if case.is_refund or case.outcome is CaseOutcome.ENDED else self._doubtful_minor
            )
            self._give_to_sellers(case, parts.named_minor, case.kind, less_minor=doubtful_minor)
            assigned_minor = self._take(case.kind, min(case.assigned_minor, self._find_assigned_lacking()))
            match.assigned_minor += assigned_minor
            match.taken_minor[case.case_id] += assigned_minor
        for parts in cases:
            self._set_aside(parts.case, parts.unnamed_minor, parts.case.kind)

    def give_doubtful_parts(self, cases: Sequence[CaseParts]) -> None:
        """
        Give disputes what may have been returned of them, unless that decides whose money was returned.

        Disputes of 30.00 for A and 20.00 for B are lost, and 5.00 comes back. A bears 25.00 and B 15.00. The
        other 5.00 waits until the shop reports which dispute has cost less.
        """
        lacking = {
            parts.case.case_id: sum(parts.named_minor.values()) - self._named[parts.case.case_id]
            for parts in cases
        }
        disputes = [parts for parts in cases if not parts.case.is_refund and lacking[parts.case.case_id]]
        is_short = self._spare[_DISPUTE] < sum(lacking[parts.case.case_id] for parts in disputes)
        if is_short and len({frozenset(parts.named_minor) for parts in disputes}) > 1:
            self._of_unnamed_cases[_DISPUTE] += self._take(_DISPUTE, self._spare[_DISPUTE])
        for parts in disputes:
            self._give_to_sellers(parts.case, parts.named_minor, _DISPUTE)

    def give_other_kind(self, parts: CaseParts) -> None:
        case = parts.case
        if not case.is_refund and _sum_given_back(self._totals):
            # That explains what it lacks.
            return
        self._give_to_sellers(case, parts.named_minor, _OTHER_KIND[case.kind])
        lacking_minor = parts.undeclared_minor - self.match.taken_minor[case.case_id]
        self._set_aside(case, min(parts.unnamed_minor, max(0, lacking_minor)), _OTHER_KIND[case.kind])

    def give_to_own_refunds(self, total_minor: int) -> None:
        """Raise what declared refunds and the surplus have taken to `total_minor`, as far as lines reach."""
        totals = self._totals
        own = self.match.own_minor
        wanted_minor = min(total_minor - own.total(), self._find_own_lacking())
        taken_minor = self._take_unnamed(_REFUND, wanted_minor)
        own[_REFUND] += taken_minor
        any_kind_minor = max(totals.resolved_minor + find_failed_minor(totals), totals.settled_by_any_minor)
        allowed_minor = any_kind_minor + totals.surplus_minor - own[_DISPUTE]
        own[_DISPUTE] += self._take_unnamed(_DISPUTE, min(wanted_minor - taken_minor, allowed_minor))

    def give_to_assignments(self) -> None:
        match = self.match
        # First those of the cases that name nobody, which an assignment may answer.
        for lines_minor, kind in product((self._of_unnamed_cases, self._spare), (_DISPUTE, _REFUND)):
            match.assigned_minor += _take_from(lines_minor, kind, self._find_assigned_lacking())
        self._kept_minor = 0
        standing = {share.seller_id: share.standing_minor for share in self._totals.shares}
        match.borne_minor.update(divide_up_to(match.assigned_minor, standing))

    def give_to_reversed_cases(self) -> None:
        totals = self._totals
        unreversed = find_unreversed(totals.cases, _REFUND, totals.refund_reversed_minor)
        unreversed |= find_unreversed(totals.cases, _DISPUTE, totals.reversed_minor)
        by_id = {case.case_id: case for case in totals.cases}
        for case_id, unreversed_minor in unreversed.items():
            case = by_id[case_id]
            self._give_to_sellers(case, divide_up_to(unreversed_minor, dict(case.shares)), case.kind)

    def give_to_open_disputes(self) -> None:
        """Their sellers bear up to their splits: first what they have left, and then at the shop's cost."""
        borne = self.match.borne_minor
        disputed = [share for share in self._totals.shares if share.is_disputed]
        within = {share.seller_id: max(0, share.room_minor - borne[share.seller_id]) for share in disputed}
        beyond = {share.seller_id: share.split_minor - within[share.seller_id] for share in disputed}
        for limits_minor in (within, beyond):
            borne.update(divide_up_to(self._take_either(sum(limits_minor.values())), limits_minor))

    def give_to_withdrawn_assignments(self) -> None:
        totals = self._totals
        withdrawn = {share.seller_id: share.withdrawn_minor for share in totals.shares}
        awaited_minor = sum(withdrawn.values()) - totals.reversed_minor - totals.refund_reversed_minor
        self.match.borne_minor.update(divide_up_to(self._take_either(awaited_minor), withdrawn))

    def finish(self) -> Match:
        self.match.unnamed_minor = self._spare + self._of_unnamed_cases
        return self.match

    def _find_own_lacking(self) -> int:
        return self._totals.declared_minor + self._totals.surplus_minor - self.match.own_minor.total()

    def _find_assigned_lacking(self) -> int:
        return self._totals.assigned_minor - self.match.assigned_minor

    def _give_to_sellers(
        self, case: Case, shares_minor: Mapping[SellerId, int], kind: CaseKind, *, less_minor: int = 0
    ) -> None:
        before_minor = self._named[case.case_id]
        wanted_minor = sum(shares_minor.values()) - before_minor - less_minor
        taken_minor = self._take(kind, min(wanted_minor, self._spare.total() - self._kept_minor))
        self._named[case.case_id] += taken_minor
        self.match.taken_minor[case.case_id] += taken_minor
        self.match.borne_minor.subtract(divide_up_to(before_minor, shares_minor))
        self.match.borne_minor.update(divide_up_to(before_minor + taken_minor, shares_minor))

    def _set_aside(self, case: Case, wanted_minor: int, kind: CaseKind) -> None:
        taken_minor = self._take(kind, wanted_minor)
        self._of_unnamed_cases[kind] += taken_minor
        self.match.taken_minor[case.case_id] += taken_minor

    def _take(self, kind: CaseKind, wanted_minor: int) -> int:
        return _take_from(self._spare, kind, wanted_minor)

    def _take_either(self, wanted_minor: int) -> int:
        taken_minor = self._take(_DISPUTE, wanted_minor)
        return taken_minor + self._take(_REFUND, wanted_minor - taken_minor)

    def _take_unnamed(self, kind: CaseKind, wanted_minor: int) -> int:
        """Take spare lines, and then those of the cases that name nobody."""
        taken_minor = self._take(kind, wanted_minor)
        return taken_minor + _take_from(self._of_unnamed_cases, kind, wanted_minor - taken_minor)


def _sum_given_back(totals: Totals) -> int:
    """Return the chargeback reversals that no won dispute explains."""
    won_minor = sum(case.amount_minor for case in totals.cases if case.outcome is CaseOutcome.WON)
    return max(0, totals.reversed_minor - won_minor)


def _find_doubtful(totals: Totals, cases: Sequence[CaseParts]) -> int:
    """Return what the provider may have given back of any one dispute that is not won."""
    expected_minor = totals.declared_minor + totals.assigned_minor
    expected_minor += sum(parts.undeclared_minor for parts in cases)
    lacking_minor = max(0, expected_minor - totals.returned_minor)
    return min(_sum_given_back(totals), lacking_minor)


def _take_from(lines_minor: Counter[CaseKind], kind: CaseKind, wanted_minor: int) -> int:
    taken_minor = max(0, min(lines_minor[kind], wanted_minor))
    lines_minor[kind] -= taken_minor
    return taken_minor
