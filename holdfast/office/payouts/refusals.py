"""
Make the operators' rejection of a payout last, so that the same money cannot leave by another request.

The refusal applies to an account number of one seller, whatever destination id or holder it is added under.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from sqlalchemy import Connection

from accounting.actions.result import Result
from accounting.amounts import money
from accounting.journal.unit_of_work import UnitOfWork
from ledger.states import ScheduleEnd
from workers.payout.gate.decisions import OpenTransfer
from workers.payout.gate.reports import with_stop_report
from workers.payout.gate.store import block_uploads, find_open_transfers
from workers.payout.identity.destinations import store as seller_store
from workers.payout.schedules.ending import end_schedules_of_payouts
from workers.payout.withdrawals import store
from workers.payout.withdrawals.decisions import ACCOUNT_REFUSED
from workers.payout.withdrawals.processing import put_in_review


@dataclass(frozen=True, slots=True)
class RejectionEffects:
    """What else a rejection affects: pending withdrawals, open transfers, and the schedule that it ended."""

    in_review: Sequence[store.Withdrawal] = ()
    transfers: Sequence[OpenTransfer] = ()
    schedule_id: str | None = None

    def add_to(self, connection: Connection, data: Mapping[str, object], text: str) -> Result:
        """Return the rejection's result with a list of these."""
        lines = [text]
        for withdrawal in self.in_review:
            amount = money(withdrawal.amount_minor, withdrawal.currency)
            lines.append(
                f"sent to review: withdrawal {withdrawal.shop_id}/{withdrawal.withdrawal_id}, {amount}"
            )
        if self.schedule_id:
            lines.append(f"ended: schedule {self.schedule_id}")
        ids = [withdrawal.withdrawal_id for withdrawal in self.in_review]
        result = Result(
            {**data, "sent_to_review": ids, "ended_schedule": self.schedule_id}, lines if lines[1:] else text
        )
        return with_stop_report(connection, result, self.transfers)


def refuse_account(work: UnitOfWork, rejected: store.Withdrawal) -> RejectionEffects:
    """
    Send the seller's other payouts to a rejected withdrawal's account to review, until one is approved.

    If the withdrawal is a run, its schedule ends. The seller's row must be locked.
    """
    seller_store.mark_refused(work.connection, rejected.destination, rejected.payout_id)
    others = set(store.find_unreviewed_to_refused(work.connection, rejected.seller)) - {rejected.payout_id}
    in_review = put_in_review(work, others, ACCOUNT_REFUSED)
    ended = end_schedules_of_payouts(work, {rejected.payout_id: ScheduleEnd.PAYOUT_REJECTED})
    refusals = {
        row.destination_id: row.refused_payout_id
        for row in seller_store.find_with_refused(work.connection, rejected.destination)
    }
    same = {id_ for id_, cause in refusals.items() if cause == refusals.get(rejected.destination_id)}
    block_uploads(work.connection)
    transfers = [
        transfer
        for transfer in find_open_transfers(work.connection, *rejected.seller)
        if transfer.destination_id in same and transfer.key != rejected.payout_id
    ]
    return RejectionEffects(in_review, transfers, rejected.schedule_id if ended else None)
