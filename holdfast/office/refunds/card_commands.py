"""Operator commands for card refunds, which the shop makes at its provider."""

from uuid import UUID

from accounting.actions.context import Context
from accounting.actions.form import Form
from accounting.actions.policy import Approval, Area, Policy
from accounting.actions.result import Result
from accounting.amounts import money
from accounting.cards.order_store import find_orders
from accounting.cards.orders import CardOrder
from accounting.errors import CommandFailed
from accounting.journal.unit_of_work import UnitOfWork
from holdfast.office.refunds import decision_store as operator_store
from holdfast.office.refunds.actions import REFUND_CANCELLED, REFUND_DISMISSED
from holdfast.office.refunds.commands import RefundCommand
from ledger.postings import PostingKind
from ledger.states import RefundState
from workers.escrow.card_orders.locking import lock_losses
from workers.escrow.card_orders.losses import Losses
from workers.escrow.card_orders.rebooking import rebook_orders, request_case_update
from workers.escrow.clawbacks.cancelled_refunds import CancelledPart, return_part
from workers.escrow.disputes.refunds import refund_key_of
from workers.escrow.disputes.store import lock_orders
from workers.escrow.holds.resume import resume_orders
from workers.payment.settlements.order_booking import OrderBooking, emit_refund_failed
from workers.payment.settlements.store import has_open_refund_line
from workers.payout.refunds import card_store
from workers.payout.refunds.card_store import CardPart
from workers.payout.refunds.store import LockedRefund, lock_with_payment


class CancelRefund(RefundCommand):
    """
    Return the open amount of a card refund that the provider never paid to its sellers.

    Check at the provider first. If it deducts the amount after all, the sellers bear it as a chargeback.
    """

    policy = Policy("refund cancel", Approval.TWO, "cancelling a refund")
    example = "--shop acme --refund r-1 --why 'ticket 4711'"
    button = "cancel the refund"
    form = Form("Cancel a card refund", either=("refund", "dispute"))

    def execute(self, context: Context) -> Result:
        work = context.work
        context.require_shop(self.shop)
        refund, order = self._lock(work)
        losses = lock_losses(work, order)
        holds = losses.allocation.holds
        if refund.funded_at is None and (order.was_reversed or losses.released):
            raise CommandFailed("its order is not funded, so there is no money to return to the sellers")
        of_order = card_store.find_parts(work.connection, [order.payment_id])[order.payment_id]
        parts = [part for part in of_order if part.refund_key == refund.refund_key]
        returned = {part.seller_id: part.open_minor for part in parts if part.open_minor}
        were_ended = [hold_id for hold_id, hold in holds.items() if hold.state == "refunded"]
        booking = OrderBooking(work)
        cause_id = refund.refund_key
        for part in (part for part in parts if part.open_minor):
            cause_id = _return_part(losses, booking, order, part)
            part.cancelled_minor += part.open_minor
            part.open_minor = 0
        card_store.write_ended(work.connection, parts)
        card_store.write_open(work.connection, parts, now=work.now)
        booking.finish()
        if order.requested_cases:
            # A notice that stood for this refund now lacks its line. Queued before any release.
            request_case_update(work, order.payment_id)
        losses.save(were_ended)
        if order.chargeback_minor or order.position.excess_minor:
            # Its sellers have more left, and take over what the shop bore for lack of it.
            rebook_orders(
                work, lock_orders(work.connection, [(self.shop, order.order_id)], exclusive=True).values()
            )
        resume_orders(work, [order.payment_id])
        emit_refund_failed(work, order, parts[0], cause_id, RefundState.CANCELLED.value)
        details = {"order": order.order_id, "amount": refund.amount_minor, "currency": refund.currency}
        refund_details = {"refund_key": refund.refund_key, self.origin: self.refund_id, "parts": returned}
        context.record(REFUND_CANCELLED, f"{self.shop}/{order.order_id}", details | refund_details)
        return Result(
            details | {"state": RefundState.CANCELLED},
            f"{money(refund.amount_minor, refund.currency)} is returned to the sellers of {order.order_id}",
        )

    def _lock(self, work: UnitOfWork) -> tuple[LockedRefund, CardOrder]:
        refund = lock_with_payment(work.connection, self.shop, self.origin, self.refund_id)
        if refund is None:
            raise CommandFailed(f"shop {self.shop} has no refund of {self.origin} {self.refund_id}")
        if not refund.is_card:
            raise CommandFailed(
                "only a card refund can be cancelled; Holdfast sends this one to the bank. To reduce or end"
                " it, use `holdfast refund correct`"
            )
        if refund.state not in {RefundState.WAITING, RefundState.READY}:
            raise CommandFailed(f"the refund is already {refund.state}")
        order = find_orders(work.connection, [refund.payment_id])[refund.payment_id]
        if not order.follows_totals:
            raise CommandFailed(
                f"an earlier release booked a deduction of order {order.order_id} beside this refund: see"
                " `holdfast provider overcharges`"
            )
        if has_open_refund_line(work.connection, refund.payment_id):
            raise CommandFailed(
                "the provider has reported a refund of this order that is not booked yet: see"
                " `holdfast provider settlements` and `holdfast provider lines`"
            )
        return refund, order


def _return_part(losses: Losses, booking: OrderBooking, order: CardOrder, part: CardPart) -> UUID:
    """Return a part's open amount to where it came from; return the cause of that posting."""
    cancelled = CancelledPart(
        refund_key=part.refund_key,
        refund_id=part.refund_id,
        hold_id=part.hold_id,
        amount_minor=part.amount_minor,
        named_fee_minor=part.named_fee_minor,
        cancelled_before_minor=part.cancelled_minor,
        cancelled_minor=part.open_minor,
    )
    returned = return_part(losses.allocation, cancelled)
    if not returned.was_clawed_back:
        return returned.cause_id
    return booking.adjust(order, PostingKind.CARD_REFUND_CANCELLED, returned.cause_id, part.open_minor, part)


class DismissCardRefund(RefundCommand):
    """
    Take operators' card refund off the to-do list, once you have seen at the provider that it needs nothing.

    Use it if the provider has refunded the buyer, or a chargeback has repaid the same money. No money moves.

    The provider's notification or report of the refund also ends the item. A chargeback does not, because it
    may concern another seller's goods. An item that nobody ends is listed for 180 days.
    """

    policy = Policy("refund dismiss", Approval.ONE, area=Area.SENDERS)
    example = "--shop acme --refund operators~o-1~1 --why 'refunded as re_3Nk'"
    form = Form("Dismiss a card refund's reminder", either=("refund", "dispute"))

    def execute(self, context: Context) -> Result:
        context.require_shop(self.shop)
        key = refund_key_of(self.shop, self.origin, self.refund_id)
        reminder = operator_store.find_reminder(context.connection, key)
        if reminder is None:
            raise CommandFailed(
                f"shop {self.shop} has no operators' card refund of {self.origin} {self.refund_id}"
            )
        details = {"refund_key": key, self.origin: self.refund_id}
        if not reminder.is_dismissed:
            context.record(REFUND_DISMISSED, f"{self.shop}/{reminder.order_id}", details)
        return Result(details, f"the refund of order {reminder.order_id} is off the to-do list")
