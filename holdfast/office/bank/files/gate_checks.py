"""Asks the payout worker to query the bank about open transfers, without waiting for their timers."""

from collections.abc import Collection
from typing import Final

from accounting.journal.unit_of_work import UnitOfWork
from infra.rabbitmq.topology import PAYOUT_BANK
from workers.messages import CheckCreditReturn, CheckRefund, CheckTransfer
from workers.payout.gate.decisions import OpenTransfer

_PAYOUTS: Final = ("withdrawal", "shop_payout")


def check_now(work: UnitOfWork, transfers: Collection[OpenTransfer]) -> None:
    payouts = [transfer.key for transfer in transfers if transfer.kind in _PAYOUTS]
    refunds = [transfer.key for transfer in transfers if transfer.kind not in _PAYOUTS]
    work.command_for_each(PAYOUT_BANK, payouts, lambda ids: CheckTransfer(payout_ids=ids))
    work.command_for_each(PAYOUT_BANK, refunds, lambda ids: CheckRefund(refund_keys=ids))
    # The gate also lists a refund's parts as refunds. Each check skips the keys that are not its own.
    work.command_for_each(PAYOUT_BANK, refunds, lambda ids: CheckCreditReturn(return_ids=ids))
