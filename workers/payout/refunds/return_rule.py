"""Return surpluses, duplicates and credits for cancelled orders, as a shop's standing rule says."""

from collections import Counter
from collections.abc import Collection, Sequence
from typing import Any
from uuid import UUID

import structlog
from sqlalchemy import Row

from accounting.journal.unit_of_work import Transactions, UnitOfWork
from infra.rabbitmq.topology import PAYMENT_BANK, PAYOUT_BANK
from workers.messages import ReturnDueCredits
from workers.ordering.decisions import order_subject, reference_subject
from workers.ordering.store import find_pending_subjects
from workers.payout.refunds import return_rule_store as store
from workers.payout.refunds.commands import send_credit_back
from workers.runtime.actors import batch_actor

log = structlog.get_logger(__name__)


@batch_actor(queue=PAYOUT_BANK, message=ReturnDueCredits)
def return_due_credits(transactions: Transactions, commands: Sequence[ReturnDueCredits]) -> None:
    """Create the returns that are due, as far as their shops' daily limits allow."""
    credit_ids = {id_ for command in commands for id_ in command.credit_ids}
    with transactions.begin("return_due_credits") as work:
        store.lock_for_returns(work.connection, credit_ids)
        due = find_due_returns(work, credit_ids)
        for one in due:
            send_credit_back(
                work, bank_id=one.bank_id, statement_line=one.statement_line, rule_shop_id=one.shop_id
            )
    for one in due:
        log.info("credit_returned_by_rule", credit_id=str(one.credit_id), shop_id=one.shop_id)


def find_due_returns(work: UnitOfWork, credit_ids: Collection[UUID]) -> list[Row[Any]]:
    """Return which of these credits go back now. Debits that arrived before one was due are booked first."""
    due_by = min(work.certain_now, work.processed_until([PAYMENT_BANK]))
    due = store.find_due_returns(work.connection, credit_ids, now=work.now, due_by=due_by)
    if not due:
        return []
    pending = set(find_pending_subjects(work.connection, {key for one in due for key in _subjects(one)}))
    used = Counter[tuple[str, str]]()
    chosen = []
    for one in due:
        fits = used[one.shop_id, one.currency] + one.amount_minor <= one.headroom_minor
        if fits and pending.isdisjoint(_subjects(one)):
            used[one.shop_id, one.currency] += one.amount_minor
            chosen.append(one)
    return chosen


def _subjects(due: Row[Any]) -> tuple[str, str]:
    return order_subject(due.shop_id, due.order_id), reference_subject("debited", due.reference_key)
