"""Withdrawals, as operators list them."""

from dataclasses import dataclass
from datetime import datetime
from typing import Final

from sqlalchemy import Connection, and_, case, func, literal_column, or_, select, text

from accounting.actions.store import is_agreed_sql
from infra.postgres.tables import destinations, transfers, withdrawal_reviews, withdrawals
from ledger.ids import SellerId, ShopId
from ledger.states import TransferState, WithdrawalState
from workers.payout.sellers.freeze_store import awaits_unfreezing_sql
from workers.query.filters import equal_to

# Transfer states in which a withdrawal still counts as accepted, as in `ledger.waiting.judge_withdrawal`.
_NOT_AT_THE_BANK: Final = (TransferState.READY.value, TransferState.SENDING.value)


@dataclass(frozen=True, slots=True)
class ListedWithdrawal:
    """A withdrawal with its masked destination; `amount` is in minor units."""

    shop: ShopId
    withdrawal: str
    seller: SellerId
    amount: int
    currency: str
    destination_id: str
    destination: str | None
    state: str
    # Why it is pending, was rejected or has failed.
    reason: str | None
    over_limit: str | None
    # The account is not in the seller's verified name.
    name_mismatch: bool
    # It waits only for the seller's freeze to end.
    frozen: bool
    # The end of its cooling-off period.
    until: datetime | None
    requested_at: datetime
    # When its money was reserved.
    since: datetime | None
    # The verdict of a review that awaits its second operator.
    proposed: str | None
    proposed_by: str | None
    proposed_why: str | None


def find_withdrawals(
    connection: Connection,
    *,
    shop_id: ShopId | None,
    seller_id: SellerId | None,
    state: str | None,
    limit: int | None,
    offset: int = 0,
    after: str | None = None,
) -> list[ListedWithdrawal]:
    """
    Return withdrawals with masked destinations: pending ones oldest first, others latest first.

    `state` is the one that `trace` shows: the withdrawal's own until the bank has it, then its transfer's.
    `after` is the id of one of the shop's withdrawals, to continue a list that has the latest first.
    """
    table = withdrawals.alias("w")
    w, t, r, d = table.c, transfers.c, withdrawal_reviews.c, destinations.c
    is_pending = w.state == WithdrawalState.PENDING.value
    agreed = is_agreed_sql(
        "'withdrawal ' || withdrawal_reviews.verdict", shop="w.shop_id", withdrawal="w.withdrawal_id"
    )
    shown_state = case((t.state.not_in(_NOT_AT_THE_BANK), t.state), else_=w.state)
    query = (
        select(
            w.shop_id.label("shop"),
            w.withdrawal_id.label("withdrawal"),
            w.seller_id.label("seller"),
            w.amount_minor.label("amount"),
            *(w.currency, w.destination_id, d.masked.label("destination"), shown_state.label("state")),
            case((is_pending, w.pending_reason), else_=func.coalesce(w.reason, t.reason)).label("reason"),
            w.over_limit,
            w.mismatched_verdict.is_not(None).label("name_mismatch"),
            literal_column(awaits_unfreezing_sql("w")).label("frozen"),
            case((and_(is_pending, w.pending_reason == "cooling_off"), w.pending_until)).label("until"),
            *(w.requested_at, w.reserved_at.label("since")),
            *(r.verdict.label("proposed"), r.proposed_by, r.proposed_why),
        )
        .select_from(table)
        .outerjoin(transfers, t.payout_id == w.payout_id)
        .outerjoin(withdrawal_reviews, and_(r.payout_id == w.payout_id, r.decided_at.is_(None), text(agreed)))
        .outerjoin(
            destinations,
            and_(d.shop_id == w.shop_id, d.seller_id == w.seller_id, d.destination_id == w.destination_id),
        )
        .where(*equal_to((w.shop_id, shop_id), (w.seller_id, seller_id), (shown_state, state)))
        .order_by(w.reserved_at if state == WithdrawalState.PENDING else w.requested_at.desc(), w.payout_id)
        .limit(limit)
        .offset(offset)
    )
    if after is not None:
        last = withdrawals.c
        is_same_time = and_(w.requested_at == last.requested_at, w.payout_id > last.payout_id)
        query = query.join(withdrawals, and_(last.shop_id == shop_id, last.withdrawal_id == after))
        query = query.where(or_(w.requested_at < last.requested_at, is_same_time))
    if state is not None:
        # Implied by the filter above, but this form can use the partial indexes.
        query = query.where((w.state if state in set(WithdrawalState) else t.state) == state)
    return [ListedWithdrawal(**row) for row in connection.execute(query).mappings()]
