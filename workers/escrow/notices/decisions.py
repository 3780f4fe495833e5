"""
Pure rules for notices: which are refused, and which held money their cases freeze.

A notice never declares a refund; only the provider's report deducts. `ledger.cards.matching` says whose.
"""

from datetime import datetime, timedelta
from typing import Final

from ledger.cards.cases import Case, CaseOutcome
from ledger.cards.matching import Match, match_deductions
from ledger.cards.notices import find_exposed_sellers
from ledger.cards.outlook import Outlook, as_booked, find_fully_charged_sellers, is_loss_unnamed
from ledger.cards.own_refunds import CaseParts, split_cases
from ledger.cards.totals import Totals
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


def find_freezing(totals: Totals, outlook: Outlook) -> list[Case]:
    """
    Return the cases that freeze held money: open ones, and lost or refunded ones that may cost more yet.

    A lost or refunded case stops freezing when it has its line. A lost dispute also does when its chargeback
    is booked and its sellers have nothing more to bear, as after 60.00 is charged back and 20.00 returned.
    Stripe reports a partly won dispute that way. Nor is there more to bear if the chargeback took the place
    of a failed refund, or of a resolution's refund, of the same amount.

    The cases of `totals` have their whole amounts.
    """
    booked = as_booked(totals, outlook)
    match = match_deductions(booked)
    lacking_ids = {parts.case.case_id for parts in match.cases if _lacks_line(parts, booked, match)}
    open_cases = [case for case in totals.cases if case.outcome is CaseOutcome.OPEN]
    lacking = [case for case in totals.cases if case.is_final_loss and case.case_id in lacking_ids]
    charged_ids = find_fully_charged_sellers(totals, outlook) if lacking else set()
    return open_cases + [
        case
        for case in lacking
        if case.is_refund or find_exposed_sellers(case, outlook.rooms_minor) - charged_ids
    ]


def _lacks_line(parts: CaseParts, totals: Totals, match: Match) -> bool:
    """The shop's own refund is already reserved, so its notice needs no line."""
    case = parts.case
    if parts.own_minor and not case.is_refund:
        # The declared refund may be paid in addition.
        return True
    if case.assigned_minor and match.assigned_minor < totals.assigned_minor:
        return match.taken_minor[case.case_id] < parts.undeclared_minor + case.assigned_minor
    return not match.has_line(parts)


def find_unnamed(totals: Totals, outlook: Outlook) -> list[Case]:
    """
    Return the lost and refunded cases of which a part is neither declared, nor named, nor assigned.

    They freeze all held money even after their line, so that the shop can let all sellers share them by
    resolving that freeze. The arguments are as for `find_freezing`.
    """
    unnamed_ids = {
        parts.case.case_id
        for parts in split_cases(as_booked(totals, outlook))
        if parts.case.is_final_loss
        and parts.unnamed_minor
        and not (parts.case.is_estimate and parts.own_minor)
    }
    unnamed_ids -= totals.shared_case_ids
    if not (unnamed_ids and is_loss_unnamed(totals, outlook)):
        return []
    return [case for case in totals.cases if case.case_id in unnamed_ids]
