"""
A card order's cases: the refunds and disputes that its provider has announced.

Nothing here depends on a case's earlier outcomes, so a notice that never came changes nothing.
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
    def unnamed_minor(self) -> int:
        return self.amount_minor - self.named_minor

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
    """Return the cases that stand, in the order in which they take lines: lost and refunded ones first."""
    return sorted(
        (case for case in cases if case.stands),
        key=lambda case: (_STANDING.index(case.outcome), case.occurred_at_us, case.case_id),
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


def divide_up_to(amount_minor: int, limits_minor: Mapping[SellerId, int]) -> dict[SellerId, int]:
    """Divide an amount in proportion to some sellers' limits, and up to their sum."""
    parts = share_out(min(amount_minor, sum(limits_minor.values())), list(limits_minor.values()))
    return dict(zip(limits_minor, parts, strict=True))
