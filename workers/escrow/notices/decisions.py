"""
Pure rules for notices: what a case's notices add up to, and which held money it freezes.

A notice never declares a refund; only the provider's report deducts. `ledger.card_cases` says who bears it.
"""

from collections import Counter, defaultdict
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Final

from msgspec import structs

from ledger.card_cases import (
    Case,
    CaseKind,
    CaseOutcome,
    Deductions,
    deduct_assignments,
    find_undeclared,
    find_unreversed,
    list_standing,
)
from ledger.card_totals import Totals, find_deductions
from ledger.ids import SellerId
from ledger.money import share_out
from schemas.reasons import Reason
from workers.refusals import Refused

# Each notice reads all notices of its payment.
MAX_NOTICES_PER_PAYMENT: Final = 1_000
# An outcome dated far ahead would outrank every other until then. This much allows for two clocks.
_MAX_AHEAD: Final = timedelta(minutes=5)
_EPOCH: Final = datetime.fromtimestamp(0, UTC)
_O = CaseOutcome
# Of two outcomes with the same time, the later one in this list counts.
_TIES: Final = (_O.OPEN, _O.ENDED, _O.REFUNDED, _O.LOST, _O.FAILED, _O.WON)


@dataclass(frozen=True, slots=True)
class Notice:
    """A stored notice; minor units of its own currency."""

    case_id: str
    kind: CaseKind
    outcome: CaseOutcome
    amount_minor: int
    currency: str
    occurred_at: datetime
    shares: Mapping[SellerId, int]
    event_id: str
    content_hash: bytes
    received_at: datetime
    is_applied: bool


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


def began_with_other_events(case_id: str, other_ids: Collection[str]) -> bool:
    """Return whether a dispute or loss has this case's id, as `dp_1` or, for one seller, as `dp_1-2`."""
    return any(id_ == case_id or id_.startswith(f"{case_id}-") for id_ in other_ids)


def find_stranger(shares: Collection[str], splits_minor: Mapping[SellerId, int]) -> str | None:
    """Return a named seller who has no split. A notice's shares then do not count, but its outcome does."""
    return next((seller_id for seller_id in shares if seller_id not in splits_minor), None)


def decide_cases(
    notices: Sequence[Notice], splits_minor: Mapping[SellerId, int], currency: str
) -> list[Case]:
    """Return an order's cases, by id. `notices` are in the order in which the shop sent them."""
    of_case: dict[str, list[Notice]] = defaultdict(list)
    for notice in notices:
        of_case[notice.case_id].append(notice)
    return [_decide_case(of_case[case_id], splits_minor, currency) for case_id in sorted(of_case)]


def find_naming_notice(notices: Sequence[Notice], splits_minor: Mapping[SellerId, int]) -> Notice | None:
    """Return the notice whose shares count: of those that name the sellers sent last, the latest."""
    naming = [one for one in notices[::-1] if one.shares and not find_stranger(one.shares, splits_minor)]
    # Of equals, `max` returns the one that was sent last.
    return max(
        (one for one in naming if one.shares.keys() == naming[0].shares.keys()), key=_rank, default=None
    )


def _decide_case(notices: Sequence[Notice], splits_minor: Mapping[SellerId, int], currency: str) -> Case:
    """
    The latest outcome by the provider's time counts, and the sellers that were sent last.

    Shares rise with the case's amount, and fall as far as they must to fit it: 30.00 and 20.00 of a dispute
    are 15.00 and 10.00 once it is lost with 25.00. An amount in another currency changes no share.
    """
    latest = max(notices, key=_rank)
    naming = find_naming_notice(notices, splits_minor)
    named = sorted(naming.shares.items()) if naming else []
    named_minor = sum(minor for _, minor in named)
    whole_minor = max(named_minor, naming.amount_minor if naming and naming.currency == currency else 0)
    is_estimate = latest.currency != currency
    amount_minor = (whole_minor or sum(splits_minor.values())) if is_estimate else latest.amount_minor
    risen_minor = named_minor * max(amount_minor, whole_minor) // max(1, whole_minor)
    parts = share_out(min(amount_minor, risen_minor), [minor for _, minor in named])
    return Case(
        case_id=latest.case_id,
        kind=latest.kind,
        outcome=latest.outcome,
        amount_minor=amount_minor,
        occurred_at_us=(latest.occurred_at - _EPOCH) // timedelta(microseconds=1),
        shares=tuple(
            (id_, min(minor, splits_minor[id_])) for (id_, _), minor in zip(named, parts, strict=True)
        ),
        is_estimate=is_estimate,
    )


def _rank(notice: Notice) -> tuple[bool, bool, datetime, int, int, str]:
    """An inquiry and an open outcome reopen nothing, whatever their time. The last two only break ties."""
    return (
        notice.kind is not CaseKind.INQUIRY,
        notice.outcome is not _O.OPEN,
        notice.occurred_at,
        _TIES.index(notice.outcome),
        notice.amount_minor,
        notice.currency,
    )


def find_freezing(
    cases: Sequence[Case],
    totals: Totals,
    refunded_minor: Mapping[SellerId, int],
    assigned_minor: Mapping[str, int],
) -> list[Case]:
    """
    Return the cases that freeze held money: open ones, and lost or refunded ones that lack their line.

    The shop's own refund is already reserved, so its notice freezes nothing, and its line counts for no other
    case. The other lines count for the cases of their kind, in the order in which these bear them. An
    assignment takes its line before a case with shares does; one without may be that same loss.
    `refunded_minor` is what the shop has declared for each seller, and `assigned_minor` what it has assigned
    under each case's id.
    """
    expected, surplus_minor = _find_expected(cases, totals, refunded_minor)
    deductions = find_deductions(structs.replace(totals, cases=tuple(cases)), surplus_minor=surplus_minor)
    unassigned = find_deductions(
        structs.replace(totals, cases=deduct_assignments(cases, assigned_minor)),
        surplus_minor=surplus_minor,
        assigned_minor=totals.assigned_minor,
    )
    of_unnamed, of_named = (_count_lines(cases, expected, one) for one in (deductions, unassigned))
    freezing, needed = [case for case in cases if case.outcome is _O.OPEN], Counter[CaseKind]()
    for case in list_standing(cases):
        if expected[case.case_id] and case.outcome is not _O.ENDED:
            needed[case.kind] += 1 if case.is_estimate else expected[case.case_id]
            lines = of_named if case.shares else of_unnamed
            if needed[case.kind] > lines[case.kind] and case.outcome is not _O.OPEN:
                freezing.append(case)
    return freezing


def _find_expected(
    cases: Sequence[Case], totals: Totals, refunded_minor: Mapping[SellerId, int]
) -> tuple[dict[str, int], int]:
    """Return what each standing case adds to the shop's own refunds, and how much surplus these include."""
    standing = list_standing(cases)
    expected = find_undeclared(cases, find_deductions(totals).declared_minor)
    # Negative as far as the notices without shares stand for the surplus too.
    unmatched_minor = totals.declared_minor + totals.reimbursed_minor
    unmatched_minor -= sum(case.amount_minor - expected[case.case_id] for case in standing)
    for case in (case for case in standing if case.is_refund):
        # The notice of a declared refund may name its sellers too.
        declared_minor = sum(min(minor, refunded_minor.get(id_, 0)) for id_, minor in case.shares)
        own_minor = max(0, min(declared_minor, unmatched_minor))
        unmatched_minor -= own_minor
        expected[case.case_id] -= own_minor
        if case.is_estimate and expected[case.case_id] < case.amount_minor:
            expected[case.case_id] = 0
    return expected, max(0, -unmatched_minor)


def _count_lines(
    cases: Sequence[Case], expected: Mapping[str, int], deductions: Deductions
) -> dict[CaseKind, int]:
    """Return the deductions that count for each kind: its own, and what the other's cases leave over."""
    chargebacks_minor = deductions.chargebacks_minor
    for minor in find_unreversed(cases, CaseKind.DISPUTE, deductions.chargeback_reversals_minor).values():
        # A won dispute that exceeds the chargebacks was not deducted.
        chargebacks_minor -= minor if minor <= chargebacks_minor else 0
    booked = {CaseKind.REFUND: deductions.refunds_minor, CaseKind.DISPUTE: chargebacks_minor}
    spare = {
        kind: max(0, minor - sum(expected.get(case.case_id, 0) for case in cases if case.kind is kind))
        for kind, minor in booked.items()
    }
    # A failed refund takes its line before a dispute may.
    failed_minor = sum(find_unreversed(cases, CaseKind.REFUND, deductions.refund_reversals_minor).values())
    spare[CaseKind.REFUND] = max(0, spare[CaseKind.REFUND] - failed_minor)
    return {kind: minor + sum(spare.values()) - spare[kind] for kind, minor in booked.items()}


def find_exposed_sellers(
    case: Case, splits_minor: Mapping[SellerId, int], assigned_minor: Mapping[SellerId, int] | None = None
) -> set[SellerId]:
    """
    Return who may bear a case: its sellers, or all if their shares leave a part of it to nobody.

    `assigned_minor` is the assignment that has replaced its shares.
    """
    shares = assigned_minor or dict(case.shares)
    return set(shares if sum(shares.values()) >= case.amount_minor else splits_minor)
