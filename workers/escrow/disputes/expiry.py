"""Cancel the transfer orders that were not paid in time, as a shop's standing rule says."""

from collections.abc import Sequence

from accounting.journal.unit_of_work import Transactions
from infra.rabbitmq.topology import ESCROW_RELEASE
from ledger.ids import order_closed_id
from schemas.outgoing import OrderClosed
from workers.escrow.disputes import store
from workers.escrow.disputes.expiry_store import find_expired_orders
from workers.escrow.disputes.order_updates import close_order
from workers.escrow.disputes.working_set import WorkingSet
from workers.escrow.holds.store import write_refunded
from workers.messages import ExpireOrders
from workers.runtime.actors import batch_actor


@batch_actor(queue=ESCROW_RELEASE, message=ExpireOrders)
def expire_orders(transactions: Transactions, commands: Sequence[ExpireOrders]) -> None:
    """Cancel overdue orders. Locks disputes, then payments, then holds, as a shop's cancellation does."""
    payment_ids = {id_ for command in commands for id_ in command.payment_ids}
    with transactions.begin("expire_orders") as work:
        connection = work.connection
        now = work.certain_now
        keys = find_expired_orders(connection, payment_ids, now=now)
        if not keys:
            return
        open_ = [dispute for key in keys for dispute in store.find_open_disputes(connection, key)]
        disputes = store.lock_disputes(connection, open_)
        orders = store.lock_orders(connection, keys, exclusive=True)
        locked_ids = [order.payment_id for order in orders.values()]
        working_set = WorkingSet(disputes, orders, store.lock_holds_of(connection, locked_ids), {})
        # A credit or a release may have committed before the locks were granted.
        for key in find_expired_orders(connection, locked_ids, now=now):
            order = orders[key]
            closed_id = order_closed_id(order.shop_id, order.order_id)
            holds = close_order(work, working_set, order)
            closed = OrderClosed(order_id=order.order_id, event_id=closed_id.hex, holds=holds, expired=True)
            work.emit(closed_id, order.shop_id, closed)
        write_refunded(connection, list(working_set.changed.values()))
