"""
Make the operators' rejection of a payout last, so that the same money cannot leave by another request.

The refusal applies to an account number of one seller, whatever destination id or holder it is added under.
"""

from accounting.journal.unit_of_work import UnitOfWork
from ledger.states import ScheduleEnd
from workers.payout.schedules.ending import end_schedules_of_payouts
from workers.payout.sellers import store as seller_store
from workers.payout.withdrawals import store
from workers.payout.withdrawals.decisions import ACCOUNT_REFUSED
from workers.payout.withdrawals.processing import put_in_review


def refuse_account(work: UnitOfWork, rejected: store.Withdrawal) -> None:
    """
    Send the seller's other payouts to a rejected withdrawal's account to review, until one is approved.

    If the withdrawal is a run, its schedule ends. The seller's row must be locked.
    """
    seller_store.mark_refused(work.connection, rejected.destination, rejected.payout_id)
    others = set(store.find_unreviewed_to_refused(work.connection, rejected.seller)) - {rejected.payout_id}
    put_in_review(work, others, ACCOUNT_REFUSED)
    end_schedules_of_payouts(work, {rejected.payout_id: ScheduleEnd.PAYOUT_REJECTED})
