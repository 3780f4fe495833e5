"""The list of withdrawals."""

from collections.abc import Mapping
from typing import Final

from sqlalchemy import Connection

from ledger.states import WithdrawalState
from workers.payout.gate.store import AWAITS_REVIEW, gate_sql
from workers.query.listing.filters import in_any_shop_sql
from workers.query.listing.lists import Filter, Index, ListFilter, Listing
from workers.query.records.status import ShownWithdrawal, WithdrawalStatus, load_withdrawals

_INDEX: Final = Index("withdrawals", "requested_at", "payout_id")
_IS_UNSENT: Final = "t.state IN ('ready', 'sending')"


def _pending_or(at_the_gate: str) -> str:
    """SQL that starts from the indexes of pending withdrawals and open transfers, and so reads no history."""
    return f"""w.payout_id = ANY(ARRAY(
        SELECT payout_id FROM withdrawals WHERE state = 'pending'
        UNION ALL
        SELECT g.key FROM transfers AS unsent CROSS JOIN LATERAL {gate_sql("unsent")} AS g
        WHERE unsent.state IN ('ready', 'sending', 'submitted') AND {at_the_gate}))"""


# Necessary conditions of the shown states that differ from the shop's; the record decides.
_CANDIDATES: Final[Mapping[str | None, str]] = {
    ShownWithdrawal.IN_REVIEW: _pending_or(AWAITS_REVIEW),
    ShownWithdrawal.SELLER_FROZEN: _pending_or("g.reason = 'frozen'"),
    ShownWithdrawal.COOLING_OFF: "w.state = 'pending'",
    ShownWithdrawal.ACCEPTED: _IS_UNSENT,
    ShownWithdrawal.SUBMITTED: "t.state = 'submitted'",
}


def _filter(_connection: Connection, only: ListFilter, _fence: str) -> Filter[WithdrawalStatus]:
    state = only.state or only.shown
    stored_states = [stored for stored in WithdrawalState if stored == state]
    ranges = [_INDEX] if only.seller else _INDEX.by_state(stored_states or WithdrawalState)
    conditions = only.given(seller=f"{in_any_shop_sql('w')} AND w.seller_id = :seller")
    if only.shown in _CANDIDATES:
        conditions.append(_CANDIDATES[only.shown])
        return Filter(conditions, ranges, lambda withdrawal: withdrawal.shown == only.shown, sorts=True)
    if stored_states:
        conditions.append(f"{in_any_shop_sql('w')} AND w.state = :state AND ({_IS_UNSENT}) IS NOT FALSE")
    elif state:
        conditions.append("t.state = :state")
    return Filter(conditions, ranges, values={"state": state})


WITHDRAWALS: Final = Listing(
    index=_INDEX,
    row="w",
    filter=_filter,
    load=load_withdrawals,
    join="LEFT JOIN transfers AS t ON t.payout_id = w.payout_id",
)
