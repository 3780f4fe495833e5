"""
Cancel an unsent payout of a shop's platform balance once a loss has made that balance negative.

The gate cannot compute the balance, so the payout's submission and each status check do. After a loss, the
gate holds the payout until the next check, which the relay's scan then asks for.
"""

from collections import Counter
from dataclasses import replace

from sqlalchemy import Connection

from accounting.journal.platform_balance import find_platform_balance
from accounting.journal.platform_losses import find_loss_count
from accounting.journal.unit_of_work import UnitOfWork
from infra.rabbitmq.topology import PAYOUT_BANK
from ledger.ids import ShopId
from ledger.states import TransferState
from workers.messages import CheckTransfer
from workers.ordering.store import find_charged_back_sellers
from workers.payout.gate.decisions import UNSENT, GateAnswer, GateReason, GateVerdict, TransferStage
from workers.payout.gate.store import find_open_transfers
from workers.payout.transfers import store
from workers.payout.transfers.decisions import TransferSource
from workers.payout.transfers.life_cycle import BankCalls


def cancel_uncovered(work: UnitOfWork, calls: BankCalls[store.Transfer]) -> BankCalls[store.Transfer]:
    """Cancel the shop payouts among these locked transfers, smallest first, until the balance is covered."""
    stoppable = [
        transfer
        for transfer in calls.rows
        if transfer.source is not TransferSource.SELLER
        and _can_be_cancelled(transfer, calls.gate[transfer.end_to_end_id])
    ]
    if not stoppable:
        return calls
    # This transaction may have cancelled withdrawals, whose money has paid debts.
    work.book_postings()
    gate = dict(calls.gate)
    for transfer in sorted(stoppable, key=lambda transfer: transfer.amount_minor):
        losses = find_loss_count(work.connection, transfer.shop_id, transfer.currency)
        store.mark_losses_checked(work.connection, transfer.key, losses)
        if _is_overdrawn(work.connection, transfer.shop_id, transfer.currency):
            store.mark_cancelled(work.connection, [transfer.key], GateReason.DEBT)
            gate[transfer.end_to_end_id] = GateAnswer(GateVerdict.CANCEL, GateReason.DEBT)
    return replace(calls, gate=gate)


def check_after_losses(work: UnitOfWork) -> None:
    """Ask for a check of the payouts that a loss holds, once its clawbacks have shown what the shop bears."""
    waiting = store.find_awaiting_balance_check(work.connection)
    if not waiting:
        return
    undecided = {shop_id for shop_id, _ in find_charged_back_sellers(work.connection, now=work.now)}
    payout_ids = [payout_id for payout_id, shop_id in waiting.items() if shop_id not in undecided]
    work.command_for_each(PAYOUT_BANK, payout_ids, lambda ids: CheckTransfer(payout_ids=ids))


def _can_be_cancelled(transfer: store.Transfer, answer: GateAnswer) -> bool:
    if answer.stage in UNSENT:
        return answer.verdict is not GateVerdict.CANCEL
    may_be_resubmitted = transfer.state is not TransferState.SUBMITTED and answer.verdict is GateVerdict.SEND
    return answer.stage is TransferStage.UNKNOWN and may_be_resubmitted


def _is_overdrawn(connection: Connection, shop_id: ShopId, currency: str) -> bool:
    """Return whether the balance stays negative after the cancellations that are already due."""
    # Read first, so that a cancellation that is booked meanwhile does not count twice.
    balance_minor = find_platform_balance(connection, shop_id, currency).left_minor
    if balance_minor >= 0:
        return False
    unsent = Counter[str]()
    for transfer in find_open_transfers(connection, shop_id):
        if transfer.currency != currency or transfer.stage is TransferStage.BANK:
            continue
        if transfer.kind == "shop_payout" and (
            transfer.verdict is GateVerdict.CANCEL or transfer.stage is TransferStage.REJECTED
        ):
            balance_minor += transfer.amount
        elif transfer.kind == "withdrawal" and transfer.stage is not TransferStage.UNKNOWN:
            unsent[transfer.seller] += transfer.amount
    # The gate cancels a debtor's unsent withdrawals, which then pay the debt.
    debts = store.find_debts(connection, shop_id, currency)
    repaid_minor = sum(min(debt_minor, unsent[seller_id]) for seller_id, debt_minor in debts.items())
    return balance_minor + repaid_minor < 0
