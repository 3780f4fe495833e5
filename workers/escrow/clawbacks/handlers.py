"""Reconcile clawbacks (`claims`) with the bank's credits and debits, one transaction per batch."""

from collections.abc import Sequence
from uuid import UUID

import structlog

from accounting.cards.orders import CardOrder
from accounting.journal.debts import lock_debts
from accounting.journal.postings import lock_available
from accounting.journal.unit_of_work import Transactions, UnitOfWork
from infra.observability.metrics import REFUNDS, begin_at_zero
from infra.rabbitmq.topology import ESCROW_RELEASE
from workers.escrow.card_orders.losses import Losses
from workers.escrow.card_orders.rebooking import rebook_orders
from workers.escrow.card_orders.store import find_orders_to_rebook
from workers.escrow.clawbacks.booking import make_clawbacks, return_clawbacks
from workers.escrow.clawbacks.corrections import book_if_due
from workers.escrow.clawbacks.part_store import lock_partial_chargebacks, lock_refund_parts
from workers.escrow.clawbacks.sharing import Allocation
from workers.escrow.clawbacks.store import find_clawbacks_to_book, find_obsolete
from workers.escrow.disputes.store import lock_orders
from workers.escrow.holds.resume import resume_orders
from workers.escrow.holds.store import lock_holds_of_payments, mark_backing
from workers.messages import SettleClawbacks
from workers.payment.settlements.store import find_reversed_orders
from workers.payout.refunds.correction_store import find_due_of_payments
from workers.payout.refunds.netting import reverse_netting
from workers.payout.refunds.store import find_over_netted
from workers.runtime.actors import batch_actor

log = structlog.get_logger(__name__)
begin_at_zero(REFUNDS, ["failed"])


@batch_actor(queue=ESCROW_RELEASE, message=SettleClawbacks)
def settle_clawbacks(transactions: Transactions, commands: Sequence[SettleClawbacks]) -> None:
    """
    Bring the clawbacks of these payments in line with the bank's current credits and debits.

    After a full chargeback, released money is clawed back once and held money waits. A partial chargeback is
    deducted from holds and refunds, and the rest is clawed back. If the money is credited again, the
    clawbacks are reversed, and so is the netting of a refund against a shortage that is now paid. Decisions
    use the current rows, so late and duplicate commands are safe.

    Corrected refunds whose transfers have failed come first, since their money may have to bear a chargeback.
    """
    payment_ids = sorted({payment_id for command in commands for payment_id in command.payment_ids})
    _book_corrections(transactions, payment_ids)
    with transactions.begin("settle_claims") as work:
        to_rebook = find_orders_to_rebook(work.connection, payment_ids)
        # Orders before holds, as refunds lock them.
        parted = lock_partial_chargebacks(work.connection, payment_ids)
        lock_holds_of_payments(work.connection, payment_ids)
        mark_backing(work.connection, payment_ids)
        cards = _find_paid_cards(work, payment_ids)
        losses = Losses(work, cards) if cards else None
        parted = [order for order in parted if order.payment_id not in cards]
        payment_ids = [payment_id for payment_id in payment_ids if payment_id not in cards]
        reopened = _reopen_netted_refunds(work, payment_ids, [order.payment_id for order in parted])
        to_book = find_clawbacks_to_book(work.connection, payment_ids)
        allocation = Allocation(work, parted) if parted else None
        undecided = allocation.undecided if allocation else set()
        obsolete = find_obsolete(work.connection, [id_ for id_ in payment_ids if id_ not in undecided])
        sellers = [*(allocation.holds.values() if allocation else ()), *(losses.released if losses else ())]
        keys = sorted({item.key for group in (to_book, obsolete, sellers) for item in group})
        # Lock all keys before making or reversing clawbacks, so that concurrent runs cannot deadlock.
        lock_debts(work.connection, keys)
        lock_available(work.connection, keys)
        if allocation:
            allocation.free(obsolete)
        made = make_clawbacks(work, [*to_book, *(allocation.take() if allocation else ())])
        return_clawbacks(work, obsolete)
        if allocation:
            allocation.give_back()
        if losses:
            losses.allocate(list(cards.values()))
            made += losses.clawbacks_made
    # It locks platform balances, which come before debts, so it needs a transaction of its own.
    if to_rebook:
        with transactions.begin("rebook_orders") as work:
            rebook_orders(work, lock_orders(work.connection, to_rebook, exclusive=True).values())
    if made:
        log.warning("charged_back_money_claimed", claims=made)
    if obsolete:
        log.info("claims_returned", claims=len(obsolete))
    if reopened:
        REFUNDS.labels(result="failed").inc(reopened)
        log.error("netted_refunds_reopened", refunds=reopened, do="see `holdfast refund list --state failed`")


def _book_corrections(transactions: Transactions, payment_ids: Sequence[UUID]) -> None:
    with transactions.read() as connection:
        due = find_due_of_payments(connection, payment_ids)
    for refund_key, payment_id in due.items():
        with transactions.begin("correct_refund") as work:
            book_if_due(work, payment_id, refund_key)
        log.info("refund_corrected", refund_key=str(refund_key))


def _find_paid_cards(work: UnitOfWork, payment_ids: Sequence[UUID]) -> dict[UUID, CardOrder]:
    """Return the card orders whose chargeback follows from their totals, and is divided by `Losses`."""
    orders = find_reversed_orders(work.connection, payment_ids)
    return {id_: order for id_, order in orders.items() if order.follows_totals and order.is_paid}


def _reopen_netted_refunds(work: UnitOfWork, payment_ids: Sequence[UUID], parted: Sequence[UUID]) -> int:
    over_netted = [order.payment_id for order in find_over_netted(work.connection, payment_ids)]
    if not over_netted:
        return 0
    # Together with the refunds that the allocation locks next, to keep the key order.
    lock_refund_parts(work.connection, [*over_netted, *parted])
    reopened = reverse_netting(work, find_over_netted(work.connection, over_netted))
    if reopened:
        resume_orders(work, over_netted)
    return reopened
