"""
Pure rules for notices: which are refused, and which held money their cases freeze.

A notice never declares a refund; only the provider's report deducts. `ledger.cards.cases` says who bears it.
"""

from collections.abc import Mapping, Sequence
from datetime import datetime, timedelta
from typing import Final

from msgspec import structs

from ledger.cards.cases import (
    Case,
    CaseKind,
    CaseOutcome,
    Deductions,
    ExpectedLine,
    deduct_assignments,
    find_unreversed,
    list_standing,
    match_declared,
    match_lines,
)
from ledger.cards.notices import find_exposed_sellers
from ledger.cards.outlook import Outlook, find_fully_charged_sellers, is_loss_shared
from ledger.cards.totals import Totals, find_deductions
from ledger.ids import SellerId
from schemas.reasons import Reason
from workers.refusals import Refused

# Each notice reads all notices of its payment.
MAX_NOTICES_PER_PAYMENT: Final = 1_000
# An outcome dated far ahead would outrank every other until then. This much allows for two clocks.
_MAX_AHEAD: Final = timedelta(minutes=5)


def refuse_notice(
    occurred_at: datetime, *, now: datetime, is_provider_known: bool, other_notices: int
) -> Refused | None:
    """Return why a notice cannot be stored. No reason depends on its order, which may come later."""
    if not is_provider_known:
        return Refused(Reason.INVALID_DATA, "provider: the shop has no provider of this name")
    if occurred_at > now + _MAX_AHEAD:
        minutes = _MAX_AHEAD.seconds // 60
        return Refused(Reason.INVALID_DATA, f"occurred_at: more than {minutes} minutes in the future")
    if other_notices >= MAX_NOTICES_PER_PAYMENT:
        detail = f"provider_reference: a payment can have {MAX_NOTICES_PER_PAYMENT} notices at most"
        return Refused(Reason.TOO_MANY, detail)
    return None


def find_freezing(totals: Totals, outlook: Outlook, refunded_minor: Mapping[SellerId, int]) -> list[Case]:
    """
    Return the cases that freeze held money: open ones, and lost or refunded ones that may cost more yet.

    A lost or refunded case stops freezing when it has its line. A lost dispute also does when its chargeback
    is booked and its sellers have nothing more to bear, as after 60.00 is charged back and 20.00 returned.

    The cases of `totals` have their whole amounts. `refunded_minor` is what the shop has declared for each
    seller whose money is still held.
    """
    open_cases = [case for case in totals.cases if case.outcome is CaseOutcome.OPEN]
    lacking = _find_lacking_lines(totals, outlook, refunded_minor)
    charged_ids = find_fully_charged_sellers(totals, outlook) if lacking else set()
    return open_cases + [
        case
        for case in lacking
        if case.is_refund or find_exposed_sellers(case, outlook.rooms_minor) - charged_ids
    ]


def find_unnamed(totals: Totals, outlook: Outlook, refunded_minor: Mapping[SellerId, int]) -> list[Case]:
    """
    Return the lost and refunded cases of which a part is neither declared, nor named, nor assigned.

    They freeze all held money even after their line: of a cart of A 60.00 and B 40.00, a chargeback of B's
    item would otherwise leave A with 36.00. The arguments are as for `find_freezing`.
    """
    undeclared, _ = _find_undeclared(totals, refunded_minor)
    final = [case for case in totals.cases if case.is_final_loss]
    cases = [structs.replace(case, amount_minor=undeclared[case.case_id]) for case in final]
    unassigned = deduct_assignments(cases, outlook.assigned_minor)
    unnamed_ids = {case.case_id for case in unassigned if case.amount_minor > case.named_minor}
    if not (unnamed_ids and is_loss_shared(totals, outlook)):
        return []
    return [case for case in final if case.case_id in unnamed_ids]


def _find_lacking_lines(
    totals: Totals, outlook: Outlook, refunded_minor: Mapping[SellerId, int]
) -> list[Case]:
    """
    Return the lost and refunded cases for which the booked lines do not reach.

    The shop's own refund is already reserved, so its notice needs no line, and its line counts for no other
    case. An assignment takes its line before a case with shares does; one without may be that same loss.
    """
    undeclared, surplus_minor = _find_undeclared(totals, refunded_minor)
    of_unnamed = find_deductions(totals, surplus_minor=surplus_minor)
    of_named = find_deductions(
        structs.replace(totals, cases=deduct_assignments(totals.cases, outlook.assigned_minor)),
        surplus_minor=surplus_minor,
        assigned_minor=totals.assigned_minor,
    )
    lacking_unnamed_ids = _find_unmatched(totals.cases, undeclared, of_unnamed)
    lacking_named_ids = _find_unmatched(totals.cases, undeclared, of_named)
    return [
        case
        for case in list_standing(totals.cases)
        if case.is_final_loss and case.case_id in (lacking_named_ids if case.shares else lacking_unnamed_ids)
    ]


def _find_undeclared(totals: Totals, refunded_minor: Mapping[SellerId, int]) -> tuple[dict[str, int], int]:
    """Return what each standing case adds to the shop's own refunds, and how much surplus these include."""
    standing = list_standing(totals.cases)
    refunds = [case for case in standing if case.is_refund]
    own_refunds_minor = find_deductions(totals).own_refunds_minor
    # Unlike in booking, a case with shares counts too: otherwise its freeze would wait for a second line.
    matched = match_declared(refunds, refunded_minor, total_minor=own_refunds_minor).matched_minor
    undeclared = {}
    for case in standing:
        matched_minor = matched[case.case_id]
        undeclared[case.case_id] = (
            0 if case.is_estimate and matched_minor else case.amount_minor - matched_minor
        )
    surplus_minor = matched.total() - totals.declared_minor - totals.reimbursed_minor
    return undeclared, max(0, surplus_minor)


def _find_unmatched(cases: Sequence[Case], undeclared: Mapping[str, int], deductions: Deductions) -> set[str]:
    """Return the ids of the standing cases that lack a line. In doubt, a line counts as another case's."""
    chargebacks_minor = deductions.chargebacks_minor
    for won_minor in find_unreversed(cases, CaseKind.DISPUTE, deductions.chargeback_reversals_minor).values():
        # A won dispute takes its line first, unless it exceeds the chargebacks and so was not deducted.
        if won_minor <= chargebacks_minor:
            chargebacks_minor -= won_minor
    needed: dict[str, ExpectedLine] = {}
    # These only keep lines from the cases of the other kind.
    reserved: list[ExpectedLine] = []
    for case in list_standing(cases):
        amount_minor = undeclared[case.case_id]
        # Any line is enough for an amount in another currency.
        needed_minor = min(amount_minor, 1) if case.is_estimate else amount_minor
        needed[case.case_id] = ExpectedLine(
            case.case_id, case.is_refund, needed_minor, may_be_other_kind=True
        )
        reserved.append(
            ExpectedLine(None, case.is_refund, amount_minor - needed_minor, may_be_other_kind=False)
        )
    failed_minor = sum(find_unreversed(cases, CaseKind.REFUND, deductions.refund_reversals_minor).values())
    reserved.append(ExpectedLine(None, is_refund=True, amount_minor=failed_minor, may_be_other_kind=False))
    match = match_lines(
        [*needed.values(), *reserved],
        refunds_minor=deductions.refunds_minor,
        chargebacks_minor=chargebacks_minor,
    )
    return {case_id for case_id, line in needed.items() if match.taken_minor[case_id] < line.amount_minor}
