"""The locks that an operator's change of a card order's losses needs."""

from accounting.cards.orders import CardOrder
from accounting.journal.debts import lock_debts
from accounting.journal.platform_balance import lock_platform_balance
from accounting.journal.postings import lock_available
from accounting.journal.unit_of_work import UnitOfWork
from workers.escrow.card_orders.losses import Losses
from workers.escrow.holds.store import lock_holds_of_payments


def lock_losses(work: UnitOfWork, order: CardOrder) -> Losses:
    """Lock a locked order's holds, its shop's platform balance and the balances of the released holds."""
    lock_holds_of_payments(work.connection, [order.payment_id])
    lock_platform_balance(work.connection, order.shop_id, order.currency)
    losses = Losses(work, [order.payment_id])
    keys = [hold.key for hold in losses.released]
    lock_debts(work.connection, keys)
    lock_available(work.connection, keys)
    return losses
