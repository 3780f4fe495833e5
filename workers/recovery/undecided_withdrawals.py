"""
End the wait of the withdrawals that were set aside after a data loss.

A withdrawal of 50.00 is undecided at the restore point, and its seller's hold of 50.00 falls due.
The lost database accepted or rejected it, depending on which came first. Only the bank can tell:

- If the bank has it, it is accepted as soon as its money is there.
- If the bank has a later request of that seller instead, it is rejected, even if there is money for both.
- Otherwise it is decided last, once the replay has ended and the seller's releases are repeated.

A withdrawal with a password that was booked in the last second before the restore point counts as new, so a
later one may get its money. A deferred refund after release that lacks funds is decided last too, and is
rejected if another refund of that order and seller was accepted meanwhile.

This runs in the payout worker, and changes only `recovery_state`. The withdrawal's own command decides it.
"""

from dataclasses import replace
from datetime import datetime
from uuid import UUID

from sqlalchemy import Engine

from infra.postgres.engine import read_now
from infra.postgres.polling import poll
from ledger.states import RecoveryState
from workers.escrow.holds.overdue_store import has_due_holds
from workers.ordering.recovery_store import Recovery, find_recovery
from workers.payout.bank import Bank, BankUnavailable
from workers.payout.ids import end_to_end_id_of
from workers.payout.instructions import BankStatus
from workers.payout.withdrawals import recovery_store as store
from workers.payout.withdrawals.recovery_store import Undecided
from workers.payout.withdrawals.terms_store import find_conditions_of_terms
from workers.recovery.decisions import WAIT_FOR_MONEY

_MAY_BE_PAID = frozenset({RecoveryState.UNASKED, RecoveryState.PAID, RecoveryState.FUNDED})


def review_undecided(engine: Engine, bank: Bank) -> None:
    """
    Move each withdrawal that is set aside as far as it can go now. Several processes may do so at once.

    Raises:
        SQLAlchemyError, BankUnavailable: the database or the bank is unavailable.
    """
    if not poll(engine, store.has_undecided):
        return
    with engine.connect() as connection:
        # In this order: once the replay has ended, every lost withdrawal is booked.
        recovery = find_recovery(connection)
        now = read_now(connection)
        undecided = store.find_undecided(connection)
    if recovery.is_unchecked:
        return
    review = _Review(engine, bank, recovery, now)
    undecided = [
        review.ask_bank(withdrawal) if withdrawal.state is RecoveryState.UNASKED else withdrawal
        for withdrawal in undecided
    ]
    needed = {withdrawal.key for withdrawal in undecided if withdrawal.state in _MAY_BE_PAID}
    for withdrawal in undecided:
        if withdrawal.state is RecoveryState.PAID:
            review.advance_paid(withdrawal)
        elif withdrawal.state is RecoveryState.UNPAID and withdrawal.key not in needed:
            review.advance_unpaid(withdrawal)


class _Review:
    """One pass over the withdrawals. No transaction is open while it calls the bank."""

    def __init__(self, engine: Engine, bank: Bank, recovery: Recovery, now: datetime) -> None:
        self._engine = engine
        self._bank = bank
        self._recovery = recovery
        self._now = now

    def ask_bank(self, withdrawal: Undecided) -> Undecided:
        if self._recovery.outage_at is None:
            return self._change(withdrawal, RecoveryState.CLEARED)
        if self._is_at_bank(withdrawal.payout_id):
            return self._change(withdrawal, RecoveryState.PAID)
        is_possible = withdrawal.amount_minor <= withdrawal.available_minor + withdrawal.held_minor
        return self._change(withdrawal, RecoveryState.UNPAID if is_possible else RecoveryState.SHORT)

    def advance_paid(self, withdrawal: Undecided) -> None:
        """If its money never comes, it is rejected; `recover report` then asks operators to import it."""
        key = withdrawal.key
        replayed_at = self._recovery.replayed_at
        with self._engine.connect() as connection:
            conditions = find_conditions_of_terms(connection, [key], now=self._now)[key]
        if withdrawal.amount_minor <= conditions.withdrawable(withdrawal.available_minor):
            self._change(withdrawal, RecoveryState.FUNDED)
            return
        until = self._now if replayed_at is None else replayed_at + WAIT_FOR_MONEY
        if until <= self._now and not self._awaits_releases(withdrawal, due_by=self._now):
            self._change(withdrawal, RecoveryState.CLEARED)

    def advance_unpaid(self, withdrawal: Undecided) -> None:
        if withdrawal.follows_refund or self._awaits_releases(withdrawal, due_by=self._recovery.outage_at):
            return
        later: list[UUID] = []
        if (restored_to := withdrawal.restored_to) is not None:
            with self._engine.connect() as connection:
                later = store.find_later_requests(connection, withdrawal.payout_id, after=restored_to)
        # Asked again, because its submission may have been in transit at the first time.
        if self._is_at_bank(withdrawal.payout_id):
            self._change(withdrawal, RecoveryState.PAID)
        elif any(map(self._is_at_bank, later)):
            self._change(withdrawal, RecoveryState.SHORT)
        else:
            self._change(withdrawal, RecoveryState.CLEARED)

    def _awaits_releases(self, withdrawal: Undecided, *, due_by: datetime | None) -> bool:
        if self._recovery.awaits_replay:
            return True
        with self._engine.connect() as connection:
            return has_due_holds(connection, withdrawal.key, due_by=due_by)

    def _is_at_bank(self, payout_id: UUID) -> bool:
        """A transfer that the bank rejected or returned counts too: its withdrawal was accepted."""
        end_to_end_id = end_to_end_id_of(payout_id)
        status = self._bank.find(end_to_end_id).status
        if status in {BankStatus.UNKNOWN, BankStatus.REFUSED}:
            raise BankUnavailable(f"the bank gave no status for transfer {end_to_end_id}")
        return status is not BankStatus.NEVER_SEEN

    def _change(self, withdrawal: Undecided, state: RecoveryState) -> Undecided:
        with self._engine.begin() as connection:
            store.change_state(connection, withdrawal.payout_id, old=withdrawal.state, new=state)
        return replace(withdrawal, state=state)
