"""The list of withdrawals."""

from collections.abc import Mapping
from typing import Final

from sqlalchemy import Connection

from ledger.states import WithdrawalState
from workers.payout.gate.store import AWAITS_REVIEW
from workers.query.filters import in_any_shop_sql
from workers.query.lists import Filter, Index, Listing, Selection
from workers.query.status import ShownWithdrawal, WithdrawalStatus, load_withdrawals

_INDEX: Final = Index("withdrawals", "requested_at", "payout_id")
_IS_UNSENT: Final = "t.state IN ('ready', 'sending')"


def _pending_or(at_the_gate: str) -> str:
    return f"""w.payout_id IN (SELECT unnest(ARRAY(
        SELECT payout_id FROM withdrawals WHERE state = 'pending'
        UNION ALL SELECT key FROM transfer_gate WHERE kind = 'withdrawal' AND {at_the_gate})))"""


# Necessary conditions of the shown states that differ from the shop's; the record decides.
_CANDIDATES: Final[Mapping[str | None, str]] = {
    ShownWithdrawal.IN_REVIEW: _pending_or(AWAITS_REVIEW),
    ShownWithdrawal.SELLER_FROZEN: _pending_or("is_open AND reason = 'frozen'"),
    ShownWithdrawal.COOLING_OFF: "w.state = 'pending'",
    ShownWithdrawal.ACCEPTED: _IS_UNSENT,
    ShownWithdrawal.SUBMITTED: "t.state = 'submitted'",
}


def _filter(_connection: Connection, only: Selection, _fence: str) -> Filter[WithdrawalStatus]:
    state = only.state or only.shown
    own = [one for one in WithdrawalState if one == state]
    ranges = [_INDEX] if only.seller else _INDEX.by_state(own or WithdrawalState)
    conditions = only.given(seller=f"{in_any_shop_sql('w')} AND w.seller_id = :seller")
    if only.shown in _CANDIDATES:
        return Filter([*conditions, _CANDIDATES[only.shown]], ranges, lambda one: one.shown == only.shown)
    if own:
        conditions.append(f"{in_any_shop_sql('w')} AND w.state = :state AND ({_IS_UNSENT}) IS NOT FALSE")
    elif state:
        conditions.append("t.state = :state")
    return Filter(conditions, ranges, values={"state": state})


WITHDRAWALS: Final = Listing(
    _INDEX, "w", _filter, load_withdrawals, "LEFT JOIN transfers AS t ON t.payout_id = w.payout_id"
)
