"""
Book a card order again after its shop, not its provider, has changed what follows from its totals.

An assignment or its withdrawal moves a loss, and a refund can do the same or complete a short payment. No
cash moves, so whatever the sellers together gain comes from the shop's payable platform balance.

For example, B gets 21.60 back, and A, who has withdrawn everything, owes 21.60 more. The move waits until the
shop can be paid 21.60, and the overdue scan retries it.
"""

from collections.abc import Collection
from typing import Final
from uuid import UUID

from msgspec import structs

from accounting.cards.order_store import find_orders
from accounting.cards.orders import CardOrder
from accounting.journal.debts import lock_debts
from accounting.journal.platform_balance import find_platform_balance, lock_platform_balance
from accounting.journal.postings import lock_available
from accounting.journal.unit_of_work import UnitOfWork
from infra.rabbitmq.topology import ESCROW_RELEASE
from ledger.accounts import AccountKind
from ledger.cards.division import decide_position
from ledger.ids import derive_id
from workers.business_keys import ShopCurrency
from workers.escrow.card_orders import store
from workers.escrow.card_orders.losses import Losses
from workers.escrow.clawbacks.part_store import find_adjustable_holds
from workers.escrow.disputes.store import DisputedOrder
from workers.escrow.holds.store import lock_holds_of_payments, mark_backing
from workers.messages import SettleClawbacks, UpdateCases
from workers.payment.settlements.order_booking import BookingCause, OrderBooking

# The `reason` of `order.unfunded` when sellers take over a loss from the shop.
_REASON: Final = "loss_assigned"


def request_case_update(work: UnitOfWork, payment_id: UUID) -> None:
    """Have an order's cases freeze what they must after a change that is no notice."""
    work.command(ESCROW_RELEASE, UpdateCases(payment_ids=(payment_id,)))


def request_rebooking(work: UnitOfWork, order: DisputedOrder) -> None:
    """Have a locked card order booked again if its new refund may have changed more than its reserve."""
    if order.has_cases:
        # The refund's notice may have come first, and frozen the order.
        request_case_update(work, order.payment_id)
    if not order.has_card_difference:
        return
    if store.mark_waiting(work.connection, order.shop_id, order.order_id, now=work.now) or not order.funded:
        work.command(ESCROW_RELEASE, SettleClawbacks(payment_ids=(order.payment_id,)))


def rebook_orders(work: UnitOfWork, orders: Collection[DisputedOrder]) -> None:
    """
    Book exclusively locked card orders by their totals and all their losses, as far as their shops cover it.

    Lock order: holds, platform balances, debts, withdrawable balances.
    """
    connection = work.connection
    ids = sorted(order.payment_id for order in orders)
    if not ids:
        return
    lock_holds_of_payments(connection, ids)
    for platform in sorted({(order.shop_id, order.currency) for order in orders}):
        lock_platform_balance(connection, *platform)
    keys = [hold.key for hold in find_adjustable_holds(connection, ids) if hold.state == "released"]
    lock_debts(connection, keys)
    lock_available(connection, keys)
    rebooking = _Rebooking(work)
    for _, order in sorted(find_orders(connection, ids).items()):
        # An order that is booked by pairing waits for `holdfast provider correct`.
        if not order.follows_totals:
            continue
        if rebooking.book(order, is_requested=True):
            store.mark_booked(connection, order.shop_id, order.order_id, order.requested_totals.cases)
            continue
        if order.requested_totals != order.totals:
            # What a refund has changed need not wait with them.
            rebooking.book(order, is_requested=False)


class _Rebooking:
    """The orders that one transaction books again, and what their shops can still cover."""

    def __init__(self, work: UnitOfWork) -> None:
        self._work = work
        self._payable: dict[ShopCurrency, int] = {}

    def book(self, order: CardOrder, *, is_requested: bool) -> bool:
        """Book an order with its requested shares, or with those in force; False if that is not covered."""
        work = self._work
        totals = order.requested_totals if is_requested else order.totals
        after = structs.replace(order, totals=totals, position=decide_position(totals))
        if after.position == order.position and not order.chargeback_minor:
            return True
        losses = Losses(work, [order.payment_id])
        cost_minor = _find_cost(losses, order, after)
        if not self._take_cover(order, cost_minor):
            if is_requested:
                store.write_cover(work.connection, order.shop_id, order.order_id, cost_minor)
            return False
        if after.position != order.position:
            number = store.count_bookings(work.connection, order.payment_id)
            cause = BookingCause(derive_id(f"rebooked:{number}", order.payment_id), _REASON, work.now)
            booking = OrderBooking(work)
            booking.rebook(order, totals, cause)
            booking.finish()
            mark_backing(work.connection, [order.payment_id])
        losses.allocate([after])
        return True

    def _take_cover(self, order: CardOrder, cost_minor: int) -> bool:
        if cost_minor <= 0:
            return True
        key = order.shop_id, order.currency
        if key not in self._payable:
            balance = find_platform_balance(self._work.connection, *key)
            self._payable[key] = balance.payable_minor(AccountKind.FEES)
        if cost_minor > self._payable[key]:
            return False
        self._payable[key] -= cost_minor
        return True


def _find_cost(losses: Losses, before: CardOrder, after: CardOrder) -> int:
    """Return the minor units of the shop's platform balance that booking an order again takes."""
    excess_minor = after.position.excess_minor - before.position.excess_minor
    if not before.is_paid:
        return excess_minor
    cost_minor = losses.find_gain_minor(after) - losses.find_gain_minor(before)
    cost_minor -= after.position.settled_minor - before.position.settled_minor
    undivided_minor = losses.decide(after).undivided_minor - losses.decide(before).undivided_minor
    if undivided_minor > 0:
        # What begins to wait stays held, or held back.
        return cost_minor - undivided_minor
    # What has waited may be the shop's to bear.
    return cost_minor + min(-undivided_minor, max(0, excess_minor))
