"""
Keep operators' list of the card losses that all sellers of a cart share because nobody has named one.

A case's freeze asks the shop instead, while it holds all of the order's money.
"""

from collections.abc import Collection, Iterable, Mapping

from sqlalchemy import Connection

from accounting.cards.orders import CardOrder
from accounting.journal.unit_of_work import UnitOfWork
from ledger.cards.totals import find_unnamed_loss
from workers.escrow.card_orders import store, unnamed_loss_store
from workers.escrow.card_orders.store import Loss
from workers.escrow.card_orders.unnamed_loss_store import ListedLoss
from workers.escrow.disputes.case_store import CaseFreeze, find_freezes


def find_exempt_cases(losses: Mapping[str, Loss], freezes: Iterable[CaseFreeze]) -> set[str]:
    """Return the cases that need no seller: those from before release 0.13, and those that all may share."""
    older_ids = {case_id for case_id, loss in losses.items() if loss.case and not loss.asks_for_sellers}
    return older_ids | {freeze.case_id for freeze in freezes if freeze.is_shared_by_decision}


def update_unnamed_losses(work: UnitOfWork, orders: Collection[CardOrder]) -> None:
    """List or unlist locked card orders, after their lines, their losses or their freezes have changed."""
    connection = work.connection
    carts = unnamed_loss_store.find_carts(connection, [order.payment_id for order in orders])
    if not carts:
        return
    listed = [
        _find_listed_loss(connection, order, is_released=carts[order.payment_id])
        for order in orders
        if order.payment_id in carts and order.follows_totals
    ]
    unnamed_loss_store.write_losses(connection, listed, now=work.now)


def _find_listed_loss(connection: Connection, order: CardOrder, *, is_released: bool) -> ListedLoss:
    exempt_ids: set[str] = set()
    if order.requested_cases:
        freezes = find_freezes(connection, order.shop_id, order.order_id)
        exempt_ids = find_exempt_cases(store.find_losses(connection, order.shop_id, order.order_id), freezes)
        if not is_released:
            exempt_ids.update(freeze.case_id for freeze in freezes if freeze.is_open)
    loss = find_unnamed_loss(order.requested_totals, exempt_ids)
    return ListedLoss(order.payment_id, loss.amount_minor, case_id=next(iter(loss.case_ids), None))
