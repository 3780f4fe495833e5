"""
Why a hold is frozen: for a dispute that its shop has opened, or for a card case.

The API's `why` names one reason, and a missing payment comes first there. People read the freeze first.
"""

from collections import defaultdict
from collections.abc import Collection, Sequence
from dataclasses import dataclass
from enum import StrEnum
from typing import Final
from uuid import UUID

from sqlalchemy import Connection, text

from accounting.cards.case_store import find_cases
from infra.postgres.arrays import uuid_array
from infra.postgres.lookups import FENCE
from ledger.cards.cases import Case, CaseKind, CaseOutcome
from workers.query.listing.filters import by_ids_sql
from workers.query.records.disputes import awaits_sellers_sql, has_deduction_sql

_FREEZES: Final = text(f"""
    SELECT h.hold_id, h.payment_id, freezing.*
    FROM {by_ids_sql("holds", "h", "hold_id")}
    CROSS JOIN LATERAL (
        SELECT d.dispute_id, d.case_id, d.awaits_line_since IS NOT NULL AS awaits_line,
               {has_deduction_sql("d")} AS has_deduction, {awaits_sellers_sql("d")} AS awaits_sellers
        FROM disputes AS d JOIN dispute_holds AS named USING (dispute_key)
        WHERE (d.shop_id, d.order_id) = (h.shop_id, h.order_id) AND d.state = 'open'
          AND named.hold_id = h.hold_id
        {FENCE}
    ) AS freezing
    ORDER BY freezing.dispute_id
""")


class FreezeCause(StrEnum):
    # The shop has sent `dispute.opened`.
    DISPUTE = "dispute"
    CARD_REFUND = "card_refund"
    CARD_INQUIRY = "card_inquiry"
    CARD_DISPUTE = "card_dispute"
    LOST_CARD_DISPUTE = "lost_card_dispute"


@dataclass(frozen=True, slots=True)
class Freeze:
    """An open dispute or card case that freezes a hold."""

    dispute_id: str
    cause: FreezeCause
    case_id: str | None
    # Its case is lost or refunded, and lacks its line in the provider's reports, or its sellers.
    awaits_line: bool
    # It awaits a line although the order has a booked refund or chargeback.
    has_deduction: bool
    # It lacks only its sellers.
    awaits_sellers: bool


def find_freezes(connection: Connection, hold_ids: Collection[UUID]) -> dict[UUID, list[Freeze]]:
    """Return the freezes of these frozen holds, by hold. Without a hold, it makes no query."""
    rows = connection.execute(_FREEZES, {"ids": uuid_array(hold_ids)}).all() if hold_ids else ()
    card_payment_ids = {row.payment_id for row in rows if row.case_id is not None}
    cases = find_cases(connection, card_payment_ids) if card_payment_ids else {}
    freezes: dict[UUID, list[Freeze]] = defaultdict(list)
    for row in rows:
        freeze = Freeze(
            dispute_id=row.dispute_id,
            cause=_decide_cause(row.case_id, cases.get(row.payment_id, ())),
            case_id=row.case_id,
            awaits_line=row.awaits_line,
            has_deduction=row.has_deduction,
            awaits_sellers=row.awaits_sellers,
        )
        freezes[row.hold_id].append(freeze)
    return dict(freezes)


def _decide_cause(case_id: str | None, cases: Sequence[Case]) -> FreezeCause:
    case = next((case for case in cases if case.case_id == case_id), None)
    if case is None:
        return FreezeCause.DISPUTE
    if case.kind is CaseKind.REFUND:
        return FreezeCause.CARD_REFUND
    if case.kind is CaseKind.INQUIRY:
        return FreezeCause.CARD_INQUIRY
    return FreezeCause.LOST_CARD_DISPUTE if case.outcome is CaseOutcome.LOST else FreezeCause.CARD_DISPUTE
