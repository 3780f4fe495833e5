"""What the notices of a card order's cases add up to."""

from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Final

from ledger.cards.cases import (
    Case,
    CaseKind,
    CaseOutcome,
)
from ledger.ids import SellerId
from ledger.money import share_out

_EPOCH: Final = datetime.fromtimestamp(0, UTC)
# Of two outcomes with the same time, the later one in this list counts.
_TIES: Final = (
    CaseOutcome.OPEN,
    CaseOutcome.ENDED,
    CaseOutcome.REFUNDED,
    CaseOutcome.LOST,
    CaseOutcome.FAILED,
    CaseOutcome.WON,
)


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


def began_with_other_events(case_id: str, other_ids: Collection[str]) -> bool:
    """Return whether a dispute or loss has this case's id, as `dp_1` or, for one seller, as `dp_1-2`."""
    return any(id_ == case_id or id_.startswith(f"{case_id}-") for id_ in other_ids)


def find_stranger(shares: Collection[str], splits_minor: Mapping[SellerId, int]) -> str | None:
    """Return a named seller who has no split. A notice's shares then do not count, but its outcome does."""
    return next((seller_id for seller_id in shares if seller_id not in splits_minor), None)


def find_exposed_sellers(
    case: Case, splits_minor: Mapping[SellerId, int], assigned_minor: Mapping[SellerId, int] | None = None
) -> set[SellerId]:
    """
    Return who may bear a case: its sellers, or all if their shares leave a part of it to nobody.

    `assigned_minor` is the assignment that has replaced its shares.
    """
    shares = assigned_minor or dict(case.shares)
    return set(shares if sum(shares.values()) >= case.amount_minor else splits_minor)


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
    naming = [
        notice for notice in notices[::-1] if notice.shares and not find_stranger(notice.shares, splits_minor)
    ]
    # Of equals, `max` returns the one that was sent last.
    return max(
        (notice for notice in naming if notice.shares.keys() == naming[0].shares.keys()),
        key=_rank,
        default=None,
    )


def _decide_case(notices: Sequence[Notice], splits_minor: Mapping[SellerId, int], currency: str) -> Case:
    """
    The latest outcome by the provider's time counts, and the sellers that were sent last.

    Shares rise with the case's amount, and fall as far as they must to fit it: 30.00 and 20.00 of a dispute
    are 15.00 and 10.00 once it is lost with 25.00. An amount in another currency changes no share.
    """
    latest = max(notices, key=_rank)
    naming = find_naming_notice(notices, splits_minor)
    shares = sorted(naming.shares.items()) if naming else []
    named_minor = sum(share_minor for _, share_minor in shares)
    whole_minor = max(named_minor, naming.amount_minor if naming and naming.currency == currency else 0)
    is_estimate = latest.currency != currency
    amount_minor = (whole_minor or sum(splits_minor.values())) if is_estimate else latest.amount_minor
    risen_minor = named_minor * max(amount_minor, whole_minor) // max(1, whole_minor)
    parts = share_out(min(amount_minor, risen_minor), [share_minor for _, share_minor in shares])
    return Case(
        case_id=latest.case_id,
        kind=latest.kind,
        outcome=latest.outcome,
        amount_minor=amount_minor,
        occurred_at_us=(latest.occurred_at - _EPOCH) // timedelta(microseconds=1),
        shares=tuple(
            (seller_id, min(part_minor, splits_minor[seller_id]))
            for (seller_id, _), part_minor in zip(shares, parts, strict=True)
        ),
        is_estimate=is_estimate,
    )


def _rank(notice: Notice) -> tuple[bool, bool, datetime, int, int, str]:
    """An inquiry and an open outcome reopen nothing, whatever their time. The last two only break ties."""
    return (
        notice.kind is not CaseKind.INQUIRY,
        notice.outcome is not CaseOutcome.OPEN,
        notice.occurred_at,
        _TIES.index(notice.outcome),
        notice.amount_minor,
        notice.currency,
    )
