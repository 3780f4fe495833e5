"""Return surpluses, duplicates and credits for cancelled orders, as a shop's standing rule says."""

from collections import Counter
from collections.abc import Collection, Sequence
from uuid import UUID

import structlog

from accounting.journal.unit_of_work import Transactions, UnitOfWork
from infra.rabbitmq.topology import PAYMENT_BANK, PAYOUT_BANK
from workers.business_keys import ShopCurrency
from workers.messages import ReturnDueCredits
from workers.ordering.decisions import Prerequisite, order_subject
from workers.ordering.handlers import defer_commands
from workers.payout.refunds import return_rule_store as store
from workers.payout.refunds.sending_back import send_credit_back
from workers.runtime.actors import batch_actor

log = structlog.get_logger(__name__)


@batch_actor(queue=PAYOUT_BANK, message=ReturnDueCredits)
def return_due_credits(transactions: Transactions, commands: Sequence[ReturnDueCredits]) -> None:
    """Create the returns that are due, as far as their shops' daily limits allow."""
    credit_ids = {id_ for command in commands for id_ in command.credit_ids}
    with transactions.begin("return_due_credits") as work:
        # A debit that arrived before a return was due may reverse its credit.
        prerequisites = {
            credit.credit_id: Prerequisite(credit.due_at, order_subject(credit.shop_id, credit.order_id))
            for credit in find_due_returns(work, credit_ids)
        }
        ready = prerequisites.keys() - defer_commands(
            work, prerequisites, awaits=[PAYMENT_BANK], queue=PAYOUT_BANK, command=ReturnDueCredits
        )
        store.lock_for_returns(work.connection, ready)
        due = find_due_returns(work, ready)
        for credit in due:
            send_credit_back(
                work,
                bank_id=credit.bank_id,
                statement_line=credit.statement_line,
                rule_shop_id=credit.shop_id,
            )
    for credit in due:
        log.info("credit_returned_by_rule", credit_id=str(credit.credit_id), shop_id=credit.shop_id)


def find_due_returns(work: UnitOfWork, credit_ids: Collection[UUID]) -> list[store.DueReturn]:
    """Return which of these credits are due, and together fit their shops' daily limits."""
    used = Counter[ShopCurrency]()
    chosen = []
    for credit in store.find_due_returns(work.connection, credit_ids, now=work.now, due_by=work.certain_now):
        if used[credit.shop_id, credit.currency] + credit.amount_minor <= credit.headroom_minor:
            used[credit.shop_id, credit.currency] += credit.amount_minor
            chosen.append(credit)
    return chosen
