"""When release 0.10.1 freezes. Tests compare the present rule with it, so never change it."""

from collections import Counter

from msgspec import structs

from ledger.cards.cases import (
    CaseKind,
    CaseOutcome,
    deduct_assignments,
    find_undeclared,
    find_unreversed,
    list_standing,
)
from ledger.cards.totals import find_deductions


def find_freezing(totals, refunded_minor, assigned_minor):
    cases = totals.cases
    expected, surplus_minor = _find_expected(totals, refunded_minor)
    deductions = find_deductions(totals, surplus_minor=surplus_minor)
    unassigned = find_deductions(
        structs.replace(totals, cases=deduct_assignments(cases, assigned_minor)),
        surplus_minor=surplus_minor,
        assigned_minor=totals.assigned_minor,
    )
    of_unnamed = _count_lines(cases, expected, deductions)
    of_named = _count_lines(cases, expected, unassigned)
    freezing = [case for case in cases if case.outcome is CaseOutcome.OPEN]
    needed = Counter()
    for case in list_standing(cases):
        if expected[case.case_id] and case.outcome is not CaseOutcome.ENDED:
            needed[case.kind] += 1 if case.is_estimate else expected[case.case_id]
            lines = of_named if case.shares else of_unnamed
            if needed[case.kind] > lines[case.kind] and case.outcome is not CaseOutcome.OPEN:
                freezing.append(case)
    return freezing


def _find_expected(totals, refunded_minor):
    standing = list_standing(totals.cases)
    expected = find_undeclared(totals.cases, find_deductions(totals).own_refunds_minor)
    unmatched_minor = totals.declared_minor + totals.reimbursed_minor
    unmatched_minor -= sum(case.amount_minor - expected[case.case_id] for case in standing)
    for case in (case for case in standing if case.is_refund):
        declared_minor = sum(min(minor, refunded_minor.get(id_, 0)) for id_, minor in case.shares)
        own_minor = max(0, min(declared_minor, unmatched_minor))
        unmatched_minor -= own_minor
        expected[case.case_id] -= own_minor
        if case.is_estimate and expected[case.case_id] < case.amount_minor:
            expected[case.case_id] = 0
    return expected, max(0, -unmatched_minor)


def _count_lines(cases, expected, deductions):
    chargebacks_minor = deductions.chargebacks_minor
    for minor in find_unreversed(cases, CaseKind.DISPUTE, deductions.chargeback_reversals_minor).values():
        chargebacks_minor -= minor if minor <= chargebacks_minor else 0
    booked = {CaseKind.REFUND: deductions.refunds_minor, CaseKind.DISPUTE: chargebacks_minor}
    spare = {
        kind: max(0, minor - sum(expected.get(case.case_id, 0) for case in cases if case.kind is kind))
        for kind, minor in booked.items()
    }
    failed_minor = sum(find_unreversed(cases, CaseKind.REFUND, deductions.refund_reversals_minor).values())
    spare[CaseKind.REFUND] = max(0, spare[CaseKind.REFUND] - failed_minor)
    return {kind: minor + sum(spare.values()) - spare[kind] for kind, minor in booked.items()}
