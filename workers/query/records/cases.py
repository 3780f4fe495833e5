"""A card order's cases as they are shown."""

from collections.abc import Mapping
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta

from ledger.cards.cases import Case
from ledger.ids import SellerId


@dataclass(frozen=True, slots=True)
class CardCase:
    """A case as it is shown; minor units. It has no `amount` if the provider stated another currency."""

    case_id: str
    kind: str
    outcome: str
    amount: int | None
    occurred_at: datetime
    shares: Mapping[SellerId, int]


def describe_case(case: Case) -> CardCase:
    return CardCase(
        case_id=case.case_id,
        kind=case.kind.value,
        outcome=case.outcome.value,
        amount=None if case.is_estimate else case.amount_minor,
        occurred_at=datetime.fromtimestamp(0, UTC) + timedelta(microseconds=case.occurred_at_us),
        shares=dict(case.shares),
    )
