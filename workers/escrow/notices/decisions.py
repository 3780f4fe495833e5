"""
Pure rules for notices: what a case's notices add up to, and which held money it freezes.

A notice never declares a refund; only the provider's report deducts. `ledger.card_cases` says who bears it.
"""

from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Final

from ledger.card_cases import Case, CaseKind, CaseOutcome, find_undeclared
from ledger.card_totals import Totals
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
    """Return the last of a case's notices that has shares which count."""
    return next(
        (one for one in notices[::-1] if one.shares and not find_stranger(one.shares, splits_minor)), None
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


def find_freezing(cases: Sequence[Case], totals: Totals) -> list[Case]:
    """
    Return the cases that freeze held money: open ones, and lost or refunded ones that lack their line.

    Lines count for the cases of their kind, the oldest first. The shop's own refund is already reserved, so
    its notice freezes nothing.
    """
    declared_minor = totals.declared_minor + totals.reimbursed_minor
    undeclared = find_undeclared(cases, declared_minor + max(0, totals.paid_minor - totals.amount_minor))
    own_minor = sum(case.amount_minor - undeclared[case.case_id] for case in cases if case.stands)
    # A refund that was never captured, or that the shop paid another way, gets no line.
    missing_minor = max(0, totals.amount_minor - totals.paid_minor) if totals.is_paid else 0
    left = _count_lines(cases, totals)
    left[CaseKind.REFUND] += min(own_minor, missing_minor + totals.reimbursed_minor)
    freezing = [case for case in cases if case.outcome is _O.OPEN]
    for case in sorted(cases, key=lambda case: (case.occurred_at_us, case.case_id)):
        if case.stands and case.outcome is not _O.ENDED:
            left[case.kind] -= 1 if case.is_estimate else case.amount_minor
            if left[case.kind] < 0 and undeclared[case.case_id] and case.outcome is not _O.OPEN:
                freezing.append(case)
    return freezing


def _count_lines(cases: Sequence[Case], totals: Totals) -> dict[CaseKind, int]:
    """Return the deductions that count for each kind: its own, and what the other's cases leave over."""
    refunds_minor = totals.deducted_minor - totals.charged_back_minor
    booked = {CaseKind.REFUND: refunds_minor, CaseKind.DISPUTE: totals.charged_back_minor}
    spare = {
        kind: max(0, minor - sum(case.amount_minor for case in cases if case.kind is kind))
        for kind, minor in booked.items()
    }
    return {kind: minor + sum(spare.values()) - spare[kind] for kind, minor in booked.items()}


def find_exposed_sellers(case: Case, splits_minor: Mapping[SellerId, int]) -> set[SellerId]:
    """Return who may bear a case: its sellers, or all if their shares leave a part of it to nobody."""
    is_named = sum(minor for _, minor in case.shares) == case.amount_minor
    return {seller_id for seller_id, _ in case.shares} if is_named else set(splits_minor)
