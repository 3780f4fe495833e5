"""
Which of a card order's deductions belong to which case: a refund or dispute that the provider has announced.

Lines are matched by their kind, refund or chargeback, and not by the provider's id. Each case takes from the
lines of its own kind, and its sellers bear what it takes. With splits of 60.00 for A and 40.00 for B:

    A's item is disputed and B's is refunded; the report has a refund of 40.00: B bears 40.00, and A nothing
    A's dispute is won; the report has its chargeback but no reversal yet: A bears 60.00
    the same with the reversal, and a refund of 30.00 that names nobody: all sellers share the 30.00

Nothing here depends on a case's earlier outcomes, so a notice that never came changes nothing.

Booking, freezing and `kept` share two steps: `match_declared` says which notices report what the shop has
declared, and `match_lines` says which lines a case takes.
"""

from collections import Counter
from collections.abc import Mapping, Sequence
from enum import StrEnum
from typing import Final

from msgspec import Struct, structs

from ledger.ids import SellerId
from ledger.money import share_out

# How long a notice waits for its order.
NOTICE_EXPIRY_DAYS: Final = 30


class CaseKind(StrEnum):
    REFUND = "refund"
    # The card's issuer asks about a payment, and takes no money.
    INQUIRY = "inquiry"
    DISPUTE = "dispute"


class CaseOutcome(StrEnum):
    OPEN = "open"
    # It is over, and only the report shows whether money was taken.
    ENDED = "ended"
    LOST = "lost"
    WON = "won"
    REFUNDED = "refunded"
    FAILED = "failed"


# The outcomes with which the provider deducts and does not reverse it, the most certain first.
_STANDING: Final = (CaseOutcome.REFUNDED, CaseOutcome.LOST, CaseOutcome.OPEN, CaseOutcome.ENDED)


class Case(Struct, frozen=True, gc=False):
    """A case's latest outcome and its sellers, as stored; minor units of the order's currency."""

    case_id: str
    kind: CaseKind
    outcome: CaseOutcome
    amount_minor: int
    # The provider's time of the outcome, in microseconds since 1970.
    occurred_at_us: int
    # Ordered by seller. They add up to at most `amount_minor`; only what exceeds them names nobody.
    shares: tuple[tuple[SellerId, int], ...] = ()
    # The provider stated another currency, so the report will have another amount.
    is_estimate: bool = False
    # What is assigned under its id, once `deduct_assignments` has taken that off `amount_minor`.
    assigned_minor: int = 0

    @property
    def is_refund(self) -> bool:
        return self.kind is CaseKind.REFUND

    @property
    def named_minor(self) -> int:
        return sum(share_minor for _, share_minor in self.shares)

    @property
    def is_final_loss(self) -> bool:
        """Whether the buyer has this money for good."""
        return self.outcome in {CaseOutcome.LOST, CaseOutcome.REFUNDED}

    @property
    def stands(self) -> bool:
        """Whether the buyer has, or may get, this money."""
        return self.kind is not CaseKind.INQUIRY and self.outcome in _STANDING

    @property
    def is_reversed(self) -> bool:
        """Whether the provider returns what it may have deducted."""
        return self.outcome in {CaseOutcome.WON, CaseOutcome.FAILED}


class Deductions(Struct, frozen=True, gc=False):
    """What a card order's lines have deducted beyond its declared refunds and its surplus; minor units."""

    refunds_minor: int
    chargebacks_minor: int
    # What the shop refunds on its own: declared refunds, also those without a line, and the surplus.
    own_refunds_minor: int
    # The reversal lines, which the first two already allow for.
    refund_reversals_minor: int
    chargeback_reversals_minor: int


class ExpectedLine(Struct, frozen=True, gc=False):
    """A deduction that the provider's report should have; minor units."""

    # None if nobody asks what it has taken.
    case_id: str | None
    is_refund: bool
    amount_minor: int
    # A report may list a standing case under the other kind. A won or failed one may have no line at all, so
    # it takes none of the other kind.
    may_be_other_kind: bool


class LineMatch(Struct, frozen=True, gc=False):
    """What each case has taken of an order's lines, by case id, and what none has taken; minor units."""

    taken_minor: Counter[str]
    spare_refunds_minor: int
    spare_chargebacks_minor: int


class DeclaredMatch(Struct, frozen=True, gc=False):
    """How far some cases report what the shop has declared itself; minor units."""

    # The part of each case that is the shop's own refund, by case id.
    matched_minor: Counter[str]
    # What is declared for each seller beyond the shares that name them.
    unreported_minor: Counter[SellerId]


def deduct_assignments(cases: Sequence[Case], assigned_minor: Mapping[str, int]) -> tuple[Case, ...]:
    """
    Return the cases less what is assigned under their ids, because an assignment takes its lines first.

    If 20.00 of a dispute of 30.00 is assigned, the case takes only the other 10.00. An assignment replaces an
    amount in another currency. A won or failed case keeps its amount, against which reversals are counted.
    """
    return tuple(_deduct_assignment(case, assigned_minor.get(case.case_id)) for case in cases)


def _deduct_assignment(case: Case, assigned_minor: int | None) -> Case:
    if not (case.stands and assigned_minor):
        return case
    unassigned_minor = 0 if case.is_estimate else max(0, case.amount_minor - assigned_minor)
    return structs.replace(case, amount_minor=unassigned_minor, assigned_minor=assigned_minor)


def list_standing(cases: Sequence[Case]) -> list[Case]:
    """
    Return the cases that stand, in the order in which they take lines.

    Those with sellers come first: one without may be the shop's own refund, or have an unknown amount.
    """
    return sorted(
        (case for case in cases if case.stands),
        key=lambda case: (
            case.outcome is CaseOutcome.ENDED,
            not case.shares,
            _STANDING.index(case.outcome),
            case.occurred_at_us,
            case.case_id,
        ),
    )


def find_unreversed(cases: Sequence[Case], kind: CaseKind, reversals_minor: int) -> dict[str, int]:
    """Return what each won or failed case of a kind may still get back, by case id; the newest first."""
    reversed_ = [case for case in cases if case.is_reversed and case.kind is kind]
    awaited_minor = max(0, sum(case.amount_minor for case in reversed_) - reversals_minor)
    unreversed = {}
    for case in sorted(reversed_, key=lambda case: (-case.occurred_at_us, case.case_id)):
        unreversed[case.case_id] = min(case.amount_minor, awaited_minor)
        awaited_minor -= unreversed[case.case_id]
    return unreversed


def match_declared(
    cases: Sequence[Case], of_sellers_minor: Mapping[SellerId, int], *, total_minor: int | None = None
) -> DeclaredMatch:
    """
    Decide which cases are the shop's own refunds: one that names nobody may be anyone's, and one that names B
    only B's. With 30.00 declared for A, a case of 20.00 is declared unless it names B.

    Args:
        cases: in the order in which they are matched, except that those without shares come first.
        of_sellers_minor: what is declared for each seller. Without it, only cases without shares match.
        total_minor: the most that all cases match. Without it, only cases with shares match.
    """
    unreported = Counter(of_sellers_minor)
    unmatched_minor = unreported.total() if total_minor is None else total_minor
    matched = Counter[str]()
    if total_minor is not None:
        for case in cases:
            if not case.shares:
                matched[case.case_id] = min(case.amount_minor, unmatched_minor)
                unmatched_minor -= matched[case.case_id]
    for case in cases:
        for seller_id, share_minor in case.shares:
            matched_minor = min(share_minor, unreported[seller_id], unmatched_minor)
            matched[case.case_id] += matched_minor
            unreported[seller_id] -= matched_minor
            unmatched_minor -= matched_minor
    return DeclaredMatch(matched_minor=matched, unreported_minor=unreported)


def match_lines(expected: Sequence[ExpectedLine], *, refunds_minor: int, chargebacks_minor: int) -> LineMatch:
    """
    Give each expected line, in turn, the lines of its own kind; then what it lacks from the other kind.

    A refund of 30.00 and a dispute of 20.00 meet refund lines of 10.00 and chargebacks of 35.00. The dispute
    takes 20.00, and the refund 10.00 and then the other 15.00.
    """
    spare_minor = {CaseKind.REFUND: refunds_minor, CaseKind.DISPUTE: chargebacks_minor}
    taken = Counter[str]()

    def take(line: ExpectedLine, wanted_minor: int, *, from_refunds: bool) -> int:
        kind = CaseKind.REFUND if from_refunds else CaseKind.DISPUTE
        taken_minor = min(spare_minor[kind], wanted_minor)
        spare_minor[kind] -= taken_minor
        if line.case_id is not None:
            taken[line.case_id] += taken_minor
        return taken_minor

    of_own_kind = [take(line, line.amount_minor, from_refunds=line.is_refund) for line in expected]
    for line, taken_minor in zip(expected, of_own_kind, strict=True):
        if line.may_be_other_kind:
            take(line, line.amount_minor - taken_minor, from_refunds=not line.is_refund)
    return LineMatch(
        taken_minor=taken,
        spare_refunds_minor=spare_minor[CaseKind.REFUND],
        spare_chargebacks_minor=spare_minor[CaseKind.DISPUTE],
    )


def find_undeclared(cases: Sequence[Case], declared_minor: int) -> dict[str, int]:
    """
    Return the amount of each standing case that is not the shop's own refund, by case id.

    The notices of a declared refund, or of a surplus, name no sellers. `declared_minor` is the sum of both,
    as in `Deductions.own_refunds_minor`.
    """
    standing = list_standing(cases)
    refunds = [case for case in standing if case.is_refund]
    # A case with shares may be a second refund of the same seller, who must then bear its line.
    matched = match_declared(refunds, of_sellers_minor={}, total_minor=declared_minor).matched_minor
    return {case.case_id: case.amount_minor - matched[case.case_id] for case in standing}


def reduce_lines(
    cases: Sequence[Case], lines: Deductions, loss_minor: int, declared_minor: Mapping[SellerId, int]
) -> Deductions:
    """
    Reduce all of an order's lines to its loss: what declared refunds and assignments leave over.

    Those take refund lines first, except the lines that cases with shares need. Of a chargeback of 20.00 and
    a refund of 20.00 whose case names B, a resolution of 20.00 for A takes the chargeback. One for B takes
    the refund, because that case may report it. A case's own assignment takes lines of that case's kind.

    `declared_minor` has each seller's `Share.refunded_minor`.
    """
    assigned_refunds_minor = sum(case.assigned_minor for case in cases if case.is_refund)
    assigned_disputes_minor = sum(case.assigned_minor for case in cases if not case.is_refund)
    refunds_minor = lines.refunds_minor - assigned_refunds_minor
    chargebacks_minor = lines.chargebacks_minor - assigned_disputes_minor

    standing = list_standing(cases)
    refunds = [case for case in standing if case.is_refund]
    named_minor = sum(case.named_minor for case in refunds)
    unnamed_minor = sum(case.amount_minor for case in refunds if not case.shares)
    disputed_minor = sum(case.amount_minor for case in standing if case.shares and not case.is_refund)

    # The named refunds that cannot be the shop's own: by their sellers, or by the sum of the lines.
    undeclared_minor = named_minor - match_declared(refunds, declared_minor).matched_minor.total()
    foreign_minor = max(undeclared_minor, refunds_minor - lines.own_refunds_minor)
    available_minor = max(0, refunds_minor - unnamed_minor)
    needed_refunds_minor = min(named_minor, foreign_minor, available_minor)

    needed_chargebacks_minor = max(loss_minor - needed_refunds_minor, disputed_minor)
    charged_back_minor = max(0, min(chargebacks_minor, loss_minor, needed_chargebacks_minor))
    return structs.replace(
        lines, refunds_minor=loss_minor - charged_back_minor, chargebacks_minor=charged_back_minor
    )


def match_cases(cases: Sequence[Case], deductions: Deductions) -> LineMatch:
    """
    Return the lines that each case's sellers bear.

    1. Standing cases take from the lines of their own kind.
    2. Won and failed cases do the same, as far as their reversal is still to come.
    3. Standing cases take what they lack from the other kind, under which a report may list them.
    """
    by_id = {case.case_id: case for case in cases}
    wanted = find_undeclared(cases, deductions.own_refunds_minor)
    wanted |= find_unreversed(cases, CaseKind.REFUND, deductions.refund_reversals_minor)
    wanted |= find_unreversed(cases, CaseKind.DISPUTE, deductions.chargeback_reversals_minor)
    expected = [
        ExpectedLine(case_id, by_id[case_id].is_refund, wanted_minor, may_be_other_kind=by_id[case_id].stands)
        for case_id, wanted_minor in wanted.items()
    ]
    return match_lines(
        expected, refunds_minor=deductions.refunds_minor, chargebacks_minor=deductions.chargebacks_minor
    )


def divide_taken(case: Case, taken_minor: int) -> dict[SellerId, int]:
    """Divide the lines that a case has taken among its sellers, up to their shares."""
    shares = dict(case.shares)
    named_minor = min(taken_minor, case.named_minor)
    return dict(zip(shares, share_out(named_minor, list(shares.values())), strict=True))


def attribute_loss(
    cases: Sequence[Case], rooms_minor: Mapping[SellerId, int], deductions: Deductions
) -> Counter[SellerId]:
    """
    Return what the cases' sellers bear of the refunds and chargebacks that the shop has not declared.

    Each case's sellers bear what it takes in `match_cases`. Further chargebacks fall on the sellers of
    standing disputes, up to `rooms_minor`, which is what each has left after refunds. A dispute of 60.00 that
    is lost with 20.00 may be deducted in full.
    """
    match = match_cases(cases, deductions)
    borne = Counter[SellerId]()
    disputed_ids = set[SellerId]()
    for case in cases:
        borne.update(divide_taken(case, match.taken_minor[case.case_id]))
        if case.stands and not case.is_refund:
            disputed_ids.update(dict(case.shares))
    unused = {
        seller_id: max(0, rooms_minor[seller_id] - borne[seller_id]) for seller_id in sorted(disputed_ids)
    }
    further_minor = min(match.spare_chargebacks_minor, sum(unused.values()))
    borne.update(dict(zip(unused, share_out(further_minor, list(unused.values())), strict=True)))
    return borne
