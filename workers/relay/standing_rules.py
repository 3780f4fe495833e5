"""The overdue scan's part in shops' standing rules. They have no timers, so what it finds is not stuck."""

from collections.abc import Mapping
from typing import Final

from accounting.journal.unit_of_work import UnitOfWork
from infra.rabbitmq.topology import ESCROW_RELEASE, PAYMENT_MATCH, PAYOUT_BANK
from workers.escrow.disputes.expiry_store import find_expired
from workers.messages import ExpireOrders, MatchCredits, ReturnDueCredits
from workers.ordering.store import leave_out_deferred
from workers.payment.statement_entries.overdue_store import find_standing_rules, take_open_credits
from workers.payment.statement_entries.overpayment_store import find_paid_in_full
from workers.payout.refunds.return_rule import find_due_returns

_CREDITS_PER_SCAN: Final = 2_000
# Each of these takes statements of its own, in a transaction that holds locks.
_CHANGES_PER_SCAN: Final = 256


def apply_standing_rules(work: UnitOfWork, is_empty: Mapping[str, bool]) -> None:
    """Send the commands for what is due, to those queues that are empty."""
    rules = find_standing_rules(work.connection)
    if rules.expires_orders and is_empty[ESCROW_RELEASE]:
        expired = find_expired(work.connection, now=work.certain_now, limit=_CHANGES_PER_SCAN)
        work.command_for_each(ESCROW_RELEASE, expired, lambda ids: ExpireOrders(payment_ids=ids))
    if not (rules.accepts_overpayments or rules.returns_credits):
        return
    credit_ids = take_open_credits(work.connection, rows=_CREDITS_PER_SCAN)
    if credit_ids and rules.accepts_overpayments and is_empty[PAYMENT_MATCH]:
        paying = [ids[0] for ids in find_paid_in_full(work.connection, credit_ids).values()]
        work.command_for_each(PAYMENT_MATCH, paying, lambda ids: MatchCredits(credit_ids=ids))
    if credit_ids and rules.returns_credits and is_empty[PAYOUT_BANK]:
        due = [credit.credit_id for credit in find_due_returns(work, credit_ids)[:_CHANGES_PER_SCAN]]
        due = leave_out_deferred(work.connection, ReturnDueCredits.NAME, due)
        work.command_for_each(PAYOUT_BANK, due, lambda ids: ReturnDueCredits(credit_ids=ids))
