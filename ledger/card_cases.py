"""
Which of a card order's deductions belong to which case: a refund or dispute that the provider has announced.

A report's line names no case, but it is either a refund or a chargeback. So each case takes from the lines of
its own kind, and its sellers bear what it takes. With splits of 60.00 for A and 40.00 for B:

    A's item is disputed and B's is refunded; the report has a refund of 40.00: B bears 40.00, and A nothing
    A's dispute is won; the report has its chargeback but no reversal yet: A bears 60.00
    the same with the reversal, and a refund of 30.00 that names nobody: all sellers share the 30.00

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
    # What the shop refunds on its own: declared refunds, also those that get no line, and the surplus.
    declared_minor: int
    # The reversal lines, which the first two already allow for.
    refund_reversals_minor: int
    chargeback_reversals_minor: int


def deduct_assignments(cases: Sequence[Case], assigned_minor: Mapping[str, int]) -> tuple[Case, ...]:
    """
    Return the cases less what is assigned under their ids, because an assignment takes its lines first.

    If 20.00 of a dispute of 30.00 is assigned, the case takes only the other 10.00. An assignment replaces an
    amount in another currency. A won or failed case keeps its amount, against which reversals are counted.
    """
    return tuple(
        structs.replace(
            case,
            amount_minor=0 if case.is_estimate else max(0, case.amount_minor - minor),
            assigned_minor=minor,
        )
        if case.stands and (minor := assigned_minor.get(case.case_id))
        else case
        for case in cases
    )


def list_standing(cases: Sequence[Case]) -> list[Case]:
    """
    Return the cases that stand, in the order in which they take lines.

    Those with sellers come first: one without may be the shop's own refund, or have an unknown amount.
    """
    return sorted(
        (case for case in cases if case.stands),
        key=lambda case: (
            *(case.outcome is CaseOutcome.ENDED, not case.shares, _STANDING.index(case.outcome)),
            *(case.occurred_at_us, case.case_id),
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


def find_undeclared(cases: Sequence[Case], declared_minor: int) -> dict[str, int]:
    """
    Return the amount of each standing case that is not the shop's own refund, by case id.

    The notices of a declared refund, or of a surplus, name no sellers. `declared_minor` is the sum of both.
    """
    undeclared = {}
    for case in list_standing(cases):
        own_minor = min(case.amount_minor, declared_minor) if case.is_refund and not case.shares else 0
        declared_minor -= own_minor
        undeclared[case.case_id] = case.amount_minor - own_minor
    return undeclared


def reduce_lines(
    cases: Sequence[Case], lines: Deductions, loss_minor: int, declared_minor: Mapping[SellerId, int]
) -> Deductions:
    """
    Reduce all of an order's lines to its loss: what declared refunds and assignments leave over.

    Those take refund lines first, except the lines that cases with shares need. Of a chargeback of 20.00 and
    a refund of 20.00 whose case names B, a resolution of 20.00 for A takes the chargeback. One for B takes
    the refund, because that case may report it. A case's own assignment takes lines of that case's kind.
    """
    refunds_minor = lines.refunds_minor - sum(one.assigned_minor for one in cases if one.is_refund)
    chargebacks_minor = lines.chargebacks_minor
    chargebacks_minor -= sum(one.assigned_minor for one in cases if not one.is_refund)
    named, unnamed_minor, disputed_minor = Counter[SellerId](), 0, 0
    for case in list_standing(cases):
        if case.is_refund:
            named.update(dict(case.shares))
            unnamed_minor += 0 if case.shares else case.amount_minor
        elif case.shares:
            disputed_minor += case.amount_minor
    # The named refunds that cannot be the shop's own: by their sellers, or by the sum of the lines.
    foreign_minor = max((named - Counter(declared_minor)).total(), refunds_minor - lines.declared_minor)
    needed_minor = min(named.total(), foreign_minor, max(0, refunds_minor - unnamed_minor))
    minor = max(0, min(chargebacks_minor, loss_minor, max(loss_minor - needed_minor, disputed_minor)))
    return structs.replace(lines, refunds_minor=loss_minor - minor, chargebacks_minor=minor)


def attribute_loss(
    cases: Sequence[Case], rooms_minor: Mapping[SellerId, int], deductions: Deductions
) -> Counter[SellerId]:
    """
    Return what the cases' sellers bear of the refunds and chargebacks that the shop has not declared.

    1. Standing cases take from the lines of their own kind.
    2. Won and failed cases do the same, as far as their reversal is still to come.
    3. Standing cases take what they lack from the other kind, under which a report may list them.
    4. Further chargebacks fall on the sellers of standing disputes, up to `rooms_minor`, which is what each
       has left after refunds. A dispute of 60.00 that is lost with 20.00 may be deducted in full.
    """
    left = {True: deductions.refunds_minor, False: deductions.chargebacks_minor}
    by_id, standing = {case.case_id: case for case in cases}, list_standing(cases)
    wanted = find_undeclared(cases, deductions.declared_minor)
    wanted |= find_unreversed(cases, CaseKind.REFUND, deductions.refund_reversals_minor)
    wanted |= find_unreversed(cases, CaseKind.DISPUTE, deductions.chargeback_reversals_minor)
    taken = Counter[str]()
    for case, from_refunds in (
        *((by_id[case_id], by_id[case_id].is_refund) for case_id in wanted),
        *((case, not case.is_refund) for case in standing),
    ):
        minor = min(left[from_refunds], wanted[case.case_id] - taken[case.case_id])
        left[from_refunds] -= minor
        taken[case.case_id] += minor
    borne = Counter[SellerId]()
    for case in cases:
        named = [minor for _, minor in case.shares]
        parts = share_out(min(taken[case.case_id], sum(named)), named)
        borne.update({seller_id: minor for (seller_id, _), minor in zip(case.shares, parts, strict=True)})
    disputed = sorted({id_ for case in standing if not case.is_refund for id_, _ in case.shares})
    spare = [max(0, rooms_minor[id_] - borne[id_]) for id_ in disputed]
    borne.update(dict(zip(disputed, share_out(min(left[False], sum(spare)), spare), strict=True)))
    return borne
