"""Operator actions on what the sellers of a card order bear."""

from typing import Annotated

from msgspec import structs
from sqlalchemy import Connection

from accounting.actions import fields
from accounting.actions.command import Command
from accounting.actions.context import Context
from accounting.actions.fields import Argument, Option
from accounting.actions.form import Form
from accounting.actions.policy import Approval, Policy
from accounting.actions.result import Result
from accounting.amounts import AMOUNT_HELP, money
from accounting.cards.order_store import find_orders
from accounting.cards.orders import CardOrder
from accounting.errors import CommandFailed
from accounting.journal.unit_of_work import UnitOfWork
from holdfast.office.cards.actions import CARD_ORDER_CORRECTED, LOSS_ASSIGNED, LOSS_DISMISSED, LOSS_WITHDRAWN
from holdfast.office.cards.forms import read_splits
from holdfast.office.orders.shop_decisions import valid_event
from ledger.cards.division import decide_position
from ledger.cards.matching import match_deductions
from ledger.ids import derive_id
from schemas.losses import LossAssigned, LossShare, LossWithdrawn
from workers.escrow.card_orders import store
from workers.escrow.card_orders.assignments import LossEvent, Recorded, record_loss
from workers.escrow.card_orders.locking import lock_losses
from workers.escrow.card_orders.losses import Losses
from workers.escrow.card_orders.rebooking import rebook_orders, request_case_update
from workers.escrow.card_orders.unnamed_loss_store import dismiss_loss
from workers.escrow.clawbacks.sharing import put_back
from workers.escrow.disputes.store import lock_orders
from workers.escrow.disputes.working_set import NotHeldYet
from workers.escrow.holds.store import mark_backing
from workers.payment.orders.store import find_order_currency
from workers.payment.settlements.handlers import resume_settlements
from workers.payment.settlements.order_booking import BookingCause, OrderBooking
from workers.payout.refunds import card_store
from workers.refusals import Refused


class CorrectCardOrder(Command):
    """
    Book an order that `provider overcharges` lists by its totals.

    Its sellers get back what they bore twice. If the shop has compensated them already, read "Card orders
    that were charged twice" in the runbook first.
    """

    policy = Policy("provider correct", Approval.TWO, "correcting a card order")
    example = "acme o-1 --why 'ticket 4711'"
    button = "correct the card order"
    form = Form("Correct an overcharged card order", page="/bank")

    shop: fields.ShopArgument
    order: Annotated[fields.Order, Argument("ORDER", "The order's id.")]
    why: fields.RequiredWhyOption

    def execute(self, context: Context) -> Result:
        work = context.work
        context.require_shop(self.shop)
        locked = lock_orders(work.connection, [(self.shop, self.order)], exclusive=True).values()
        payment_ids = [payment.payment_id for payment in locked]
        order = next(iter(find_orders(work.connection, payment_ids).values()), None)
        if order is None:
            raise CommandFailed(f"shop {self.shop} has no card order {self.order}")
        if order.follows_totals or not order.is_paid:
            raise CommandFailed(
                f"order {self.order} needs no correction: see `holdfast provider overcharges`"
            )
        losses = lock_losses(work, order)
        _restore_refunds(work, losses, order)
        booking = OrderBooking(work)
        cause = BookingCause(derive_id("corrected", order.payment_id), "correction", work.now)
        position = decide_position(order.totals)
        booking.rebook(order, order.totals, cause, offset_to=position)
        booking.finish()
        mark_backing(work.connection, [order.payment_id])
        losses.allocate([structs.replace(order, position=position)])
        resume_settlements(work, with_lines=True)
        details = {"order": self.order, "amount": order.overcharged_minor, "currency": order.currency}
        context.record(CARD_ORDER_CORRECTED, f"{self.shop}/{self.order}", details)
        returned = money(order.overcharged_minor, order.currency)
        return Result(details, f"order {self.order} is corrected; its sellers get {returned} back")


def _restore_refunds(work: UnitOfWork, losses: Losses, order: CardOrder) -> None:
    """Reopen the amounts that pairing took from the order's refunds, so that the totals can settle them."""
    taken = [part for part in losses.allocation.standing if part.refund_key is not None]
    if not taken:
        return
    keys = {part.refund_key for part in taken}
    of_order = card_store.find_parts(work.connection, [order.payment_id])[order.payment_id]
    parts = {(part.refund_key, part.hold_id): part for part in of_order if part.refund_key in keys}
    put_back(losses.allocation, taken)
    for deduction in taken:
        refund_key = deduction.refund_key or deduction.part_id
        parts[refund_key, deduction.hold_id].open_minor += deduction.amount_minor
    card_store.write_ended(work.connection, list(parts.values()))
    card_store.write_open(work.connection, list(parts.values()), now=work.now)
    # The allocation's own copy of these refunds is for bank transfers, and is not saved.
    losses.reload()


class _LossCommand(Command):
    """Books the loss event that the shop would have sent. A repeat changes nothing."""

    shop: fields.ShopArgument
    loss: Annotated[fields.ExternalId, Argument("LOSS", "The provider's id of the refund or dispute.")]
    order: Annotated[fields.Order, Option(help="The order's id.")]
    why: fields.RequiredWhyOption

    def _book(self, context: Context, data: LossEvent, details: dict[str, object]) -> Result:
        is_assigned = isinstance(data, LossAssigned)
        done = "assigned" if is_assigned else "withdrawn"
        work = context.work
        shop = self.shop
        loss = self.loss
        orders = list(lock_orders(work.connection, [(shop, self.order)], exclusive=True).values())
        try:
            outcome = record_loss(work, next(iter(orders), None), data, event_id=None)
        except NotHeldYet:
            raise CommandFailed("the order is not held yet: try again in a moment") from None
        if isinstance(outcome, Refused):
            raise CommandFailed(f"{outcome.reason}: {outcome.detail}")
        if outcome is Recorded.CONFLICT:
            raise CommandFailed(
                f"loss {loss} has other shares: withdraw it with `holdfast loss withdraw`, and use a new id"
            )
        if outcome is Recorded.NEW:
            rebook_orders(work, orders)
            action = LOSS_ASSIGNED if is_assigned else LOSS_WITHDRAWN
            context.record(action, f"{shop}/{self.order}", {"loss": loss} | details)
        is_waiting = store.find_losses(work.connection, shop, self.order)[loss].is_waiting
        return Result(
            {"shop": shop, "order": self.order, "loss": loss, "waiting": is_waiting},
            f"loss {loss} of order {self.order} is {done}"
            + ("; moving the money waits until the shop's platform balance covers it" if is_waiting else ""),
        )


class AssignLoss(_LossCommand):
    """
    Name the sellers who bear a refund or chargeback of a card order.

    It causes no loss, and moves one that the provider has already deducted. That can create a debt. If the
    shop has not yet sent a notice of the case with this id, its notices will be ignored.
    """

    policy = Policy("loss assign", Approval.TWO, "assigning a loss")
    example = "acme dp_1 --order o-1 --part 's-1=60.00 EUR' --why 'ticket 4711'"
    button = "assign the loss"
    form = Form("Assign a card order's loss", labels={"loss": "Case", "parts": "Take"}, figures=read_splits)

    parts: Annotated[
        fields.Parts,
        Option("--part", metavar="SELLER=AMOUNT", help=f"One seller's share; repeatable. {AMOUNT_HELP}"),
    ]

    def find_currency(self, connection: Connection) -> str | None:
        return find_order_currency(connection, self.shop, self.order)

    def execute(self, context: Context) -> Result:
        context.require_shop(self.shop)
        currency = self.find_currency(context.work.connection)
        if currency is None:
            raise CommandFailed(f"shop {self.shop} has no order {self.order}")
        parts = {seller: amount.minor_in(currency) for seller, amount in self.parts.items()}
        with valid_event():
            shares = tuple(
                LossShare(seller_id=seller, amount=share_minor) for seller, share_minor in parts.items()
            )
            data = LossAssigned(loss_id=self.loss, order_id=self.order, shares=shares)
        return self._book(context, data, {"parts": parts, "currency": currency})


class WithdrawLoss(_LossCommand):
    """
    Withdraw the assignment of a loss, because its dispute is won or it was a mistake.

    Its sellers keep bearing the loss until the provider reverses it, or another assignment takes it over.
    """

    policy = Policy("loss withdraw", Approval.TWO, "withdrawing a loss")
    example = "acme dp_1 --order o-1 --why 'ticket 4711'"
    button = "withdraw the loss"
    form = Form("Withdraw an assigned loss")

    def execute(self, context: Context) -> Result:
        context.require_shop(self.shop)
        if self.loss not in store.find_losses(context.work.connection, self.shop, self.order):
            raise CommandFailed(f"order {self.order} has no loss {self.loss}: see `holdfast trace`")
        return self._book(context, LossWithdrawn(loss_id=self.loss, order_id=self.order), {})


class DismissLoss(Command):
    """
    Let all sellers of a cart share its loss that names none of them, which ends the wait of their money.

    Each bears a part in proportion to what they have left. The loss can still be assigned, and a further one
    waits again.
    """

    policy = Policy("loss dismiss", Approval.ONE)
    example = "acme o-1 --why 'the whole parcel was lost'"
    button = "dismiss the loss"
    form = Form("Let all sellers share a card loss")

    shop: fields.ShopArgument
    order: Annotated[fields.Order, Argument("ORDER", "The order's id.")]
    why: fields.RequiredWhyOption

    def execute(self, context: Context) -> Result:
        connection = context.work.connection
        context.require_shop(self.shop)
        key = (self.shop, self.order)
        order = lock_orders(connection, [key], exclusive=True).get(key)
        amount_minor = dismiss_loss(connection, order.payment_id) if order else None
        if order is None or amount_minor is None:
            raise CommandFailed(
                f"shop {self.shop} has no listed loss of order {self.order}: see `holdfast loss list`"
            )
        card = find_orders(connection, [order.payment_id])[order.payment_id]
        match = match_deductions(card.totals)
        for parts in match.cases:
            case = parts.case
            if case.is_final_loss and parts.unnamed_minor and match.has_line(parts):
                store.write_loss(connection, self.shop, self.order, case.case_id, is_shared=True)
        rebook_orders(context.work, [order])
        if order.has_cases:
            request_case_update(context.work, order.payment_id)
        details = {"order": self.order, "amount": amount_minor, "currency": order.currency}
        context.record(LOSS_DISMISSED, f"{self.shop}/{self.order}", details)
        shared = money(amount_minor, order.currency)
        return Result(details, f"all sellers of order {self.order} share its loss of {shared}")
