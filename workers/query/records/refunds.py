"""The record of a refund, and the list of refunds."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Final
from uuid import UUID

from sqlalchemy import Connection, text

from accounting.facts import left_of_refund_sql
from infra.postgres.arrays import uuid_array
from ledger.ids import OrderId, SellerId, ShopId
from ledger.states import RefundState
from workers.query.listing.filters import by_ids_sql, in_any_shop_sql
from workers.query.listing.lists import Filter, Index, ListFilter, Listing

REFUND_STATES: Final = (*RefundState, "with_provider", "partly_refunded", "charged_back")
_ADJUSTMENTS: Final = "FROM card_adjustments WHERE (payment_id, refund_key) = (r.payment_id, r.refund_key)"
# One of `REFUND_STATES`, for a refund `r`. A card refund is paid by the provider, whose reports settle it,
# unless a chargeback gives the buyer the money first. A bank refund that was retried after its order's
# payment was reversed stays stored as `waiting` when the order is cancelled, for the bank's late reports.
_STATE: Final = f"""
    CASE WHEN r.state = 'settled' AND EXISTS (SELECT {_ADJUSTMENTS} AND kind = 'card_refund_offset')
           THEN 'charged_back'
         WHEN r.state = 'waiting' AND r.open_minor = 0
          AND (SELECT cancelled_at FROM payments WHERE payment_id = r.payment_id) IS NOT NULL THEN 'cancelled'
         WHEN r.state NOT IN ('waiting', 'ready')
           OR (SELECT provider FROM payments WHERE payment_id = r.payment_id) IS NULL THEN r.state
         WHEN (SELECT sum(CASE kind WHEN 'card_refund_settled' THEN amount_minor
                                    WHEN 'card_refund_reopened' THEN -amount_minor END) {_ADJUSTMENTS}) > 0
           THEN 'partly_refunded'
         ELSE 'with_provider' END
"""
# The stored states behind those that `_STATE` derives.
_STORED: Final[Mapping[str | None, Sequence[str]]] = {
    None: tuple(RefundState),
    **{state: (state,) for state in RefundState},
    **dict.fromkeys(("with_provider", "partly_refunded"), (RefundState.WAITING, RefundState.READY)),
    "charged_back": (RefundState.SETTLED,),
    "cancelled": (RefundState.CANCELLED, RefundState.WAITING),
}
_FINISHED: Final = frozenset({RefundState.SETTLED, RefundState.REJECTED, RefundState.CANCELLED})
_RECORDS: Final = text(f"""
    SELECT r.refund_key, r.requested_at, r.shop_id, r.refund_id, r.origin, r.order_id, r.amount_minor,
           r.currency, {_STATE} AS state, r.state AS stored_state, r.attempt, r.reason,
           r.end_to_end_id, r.ended_at,
           CASE WHEN r.state IN ('settled', 'rejected', 'cancelled') THEN 0
                ELSE {left_of_refund_sql("r")} END AS outstanding_minor,
           (SELECT CAST(sum(amount_minor - cancelled_minor) AS bigint) FROM refund_parts
            WHERE refund_key = r.refund_key AND corrected_minor IS NOT NULL
            HAVING sum(cancelled_minor) > 0) AS corrected_minor,
           ARRAY(SELECT seller_id FROM refund_parts WHERE refund_key = r.refund_key ORDER BY 1) AS seller_ids
    FROM {by_ids_sql("refunds", "r", "refund_key")}
""")
_INDEX: Final = Index("refunds", "requested_at", "refund_key")


@dataclass(frozen=True, slots=True)
class Refund:
    """A refund from a dispute's resolution has the dispute's id, and one for an unknown order no currency."""

    refund_key: UUID
    requested_at: datetime
    shop_id: ShopId
    refund_id: str
    origin: str
    order_id: OrderId
    amount_minor: int
    currency: str | None
    state: str
    stored_state: str
    attempt: int
    reason: str | None
    end_to_end_id: str | None
    ended_at: datetime | None
    # What has not reached the buyer yet.
    outstanding_minor: int
    # What has replaced `amount_minor`, if operators have corrected the refund.
    corrected_minor: int | None
    seller_ids: Sequence[SellerId]

    @property
    def standing_minor(self) -> int:
        """The amount that counts: as corrected, or else as requested."""
        return self.amount_minor if self.corrected_minor is None else self.corrected_minor


def _load(connection: Connection, ids: Sequence[UUID], _only: ListFilter) -> list[Refund]:
    return [Refund(**row) for row in connection.execute(_RECORDS, {"ids": uuid_array(ids)}).mappings()]


def _filter(_connection: Connection, only: ListFilter, fence: str) -> Filter[Refund]:
    state = only.state or only.shown
    parts = "refund_parts WHERE refund_key = r.refund_key AND seller_id = :seller"
    conditions = only.given(
        stored_state="r.state = :stored_state", seller=f"EXISTS (SELECT FROM {parts} {fence})"
    )
    stored = [*map(str, _STORED[state])]
    if state:
        candidates = f"{in_any_shop_sql('r')} AND r.state = ANY(:stored)"
        if not fence and _FINISHED.isdisjoint(stored):
            # Found apart from `_STATE`: to evaluate that less often, the planner would read a shop's history.
            candidates = f"r.refund_key = ANY(ARRAY(SELECT refund_key FROM refunds AS r WHERE {candidates}))"
        conditions.append(f"{candidates} AND {_STATE} = :state")
    return Filter(conditions, _INDEX.by_state(stored), values={"state": state, "stored": stored})


REFUNDS: Final = Listing(_INDEX, "r", _filter, _load)
