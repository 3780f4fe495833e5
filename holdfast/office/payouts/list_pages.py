"""The console's list of withdrawals."""

from typing import Final

from holdfast.office.payouts.whereabouts import find_whereabouts
from holdfast.office.record_lists import RecordList
from workers.query.records.status import ShownWithdrawal, WithdrawalStatus
from workers.query.records.withdrawals import WITHDRAWALS

WITHDRAWAL_LIST: Final[RecordList[WithdrawalStatus]] = RecordList(
    what="withdrawal",
    dated="Requested",
    states=tuple(ShownWithdrawal),
    page=WITHDRAWALS.latest,
    read=WITHDRAWALS.read,
    columns={
        "requested_at": lambda withdrawal: withdrawal.requested_at,
        "shop": lambda withdrawal: withdrawal.shop_id,
        "withdrawal_id": lambda withdrawal: withdrawal.withdrawal_id,
        "seller": lambda withdrawal: withdrawal.seller_id,
        "destination": lambda withdrawal: withdrawal.destination,
        "state": lambda withdrawal: withdrawal.shown,
        "reason": lambda withdrawal: withdrawal.reason,
        "end_to_end_id": lambda withdrawal: withdrawal.end_to_end_id,
        "settled_at": lambda withdrawal: withdrawal.settled_at,
        "amount": lambda withdrawal: withdrawal.amount_minor,
        "currency": lambda withdrawal: withdrawal.currency,
    },
    amounts={"amount"},
    locate=find_whereabouts,
)
ROUTES: Final = WITHDRAWAL_LIST.routes()
