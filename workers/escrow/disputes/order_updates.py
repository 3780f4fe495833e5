"""Deliveries, which start the protection period, and cancellations, which end an unpaid order."""

from collections.abc import Mapping
from dataclasses import replace
from datetime import datetime
from uuid import UUID

from accounting.cards.order_store import find_orders
from accounting.journal.unit_of_work import UnitOfWork
from infra.messaging.asked_again import copy_id
from infra.messaging.inbox import change_answers
from infra.messaging.ingress import InboundEvent
from ledger.ids import OrderId, SellerId, hold_scheduled_id, order_closed_id, refund_part_id
from ledger.postings import Posting, PostingKind
from ledger.states import HoldState
from schemas.order_updates import OrderCancelled, OrderDelivered
from schemas.outgoing import HeldPart, HoldScheduled, OrderClosed
from schemas.reasons import Reason
from workers.business_keys import OrderKey
from workers.escrow.clawbacks.sharing import deduct_from_refunds
from workers.escrow.disputes import store
from workers.escrow.disputes.decisions import OrderMoney, decide_delivery, refuse_cancellation
from workers.escrow.disputes.working_set import WorkingSet, order_key, reject
from workers.escrow.holds.resume import set_timers
from workers.escrow.holds.store import find_release_times, mark_delivered
from workers.payment.orders.store import mark_cancelled
from workers.payout.refunds.store import cancel_refunds
from workers.refusals import Refused


def deliver(work: UnitOfWork, working_set: WorkingSet, event: InboundEvent, data: OrderDelivered) -> None:
    """Book the first delivery of each hold and answer with its release time."""
    order = _find_order(work, working_set, event, data.order_id)
    if order is None:
        return
    holds = decide_delivery(working_set.holds_of(order), data.seller_ids)
    if isinstance(holds, Refused):
        reject(work, event, holds)
        return
    sellers = {hold.hold_id: hold.seller_id for hold in holds}
    book_deliveries(work, (order.shop_id, order.order_id), sellers, event_id=event.envelope.id)
    change_answers(work.connection, {event.key: hold_scheduled_id(holds[0].hold_id)})


def book_deliveries(
    work: UnitOfWork, order: OrderKey, sellers: Mapping[UUID, SellerId], *, event_id: str
) -> dict[UUID, datetime]:
    """
    Deliver an order's locked holds, given with their sellers, and emit `hold.scheduled` for each.

    Return the release times of those whose first delivery this is.
    """
    shop_id, order_id = order
    before = find_release_times(work.connection, list(sellers))
    after = mark_delivered(work.connection, list(sellers))
    moved: dict[UUID, datetime] = {}
    for hold_id, seller_id in sellers.items():
        scheduled_id = hold_scheduled_id(hold_id)
        release_at = after.get(hold_id)
        if release_at is None:
            work.answer_again([scheduled_id], shop_id=shop_id, event_id=event_id)
            continue
        scheduled = HoldScheduled(
            hold_id=str(hold_id),
            order_id=order_id,
            seller_id=seller_id,
            release_at=release_at,
            event_id=event_id,
        )
        work.emit(scheduled_id, shop_id, scheduled)
        if release_at != before[hold_id]:
            moved[hold_id] = release_at
    set_timers(work, moved)
    return after


def repeat_schedules(work: UnitOfWork, duplicate: InboundEvent, data: OrderDelivered) -> None:
    """Re-publish every `hold.scheduled` event for a duplicate delivery; the inbox records only one."""
    hold_ids = store.find_hold_ids(work.connection, order_key(duplicate, data), data.seller_ids)
    answer_ids = [hold_scheduled_id(hold_id) for hold_id in hold_ids]
    work.emit_again([*answer_ids, *(copy_id(id_, duplicate.envelope.id) for id_ in answer_ids)])


def cancel(
    work: UnitOfWork,
    working_set: WorkingSet,
    event: InboundEvent,
    data: OrderCancelled,
    *,
    by_operators: bool = False,
) -> None:
    """Cancel an order for which Holdfast has no money. The caller has locked it."""
    order = _find_order(work, working_set, event, data.order_id)
    if order is None:
        return
    closed_id = order_closed_id(order.shop_id, order.order_id)
    money = store.find_order_money(work.connection, order.payment_id)
    if order.cancelled:
        work.answer_again([closed_id], shop_id=order.shop_id, event_id=event.envelope.id)
    else:
        refused = _refuse_cancellation(work, working_set, order, money, by_operators=by_operators)
        if refused is not None:
            reject(work, event, refused)
            return
        holds = close_order(work, working_set, order)
        closed = OrderClosed(order_id=order.order_id, event_id=event.envelope.id, holds=holds)
        work.emit(closed_id, order.shop_id, closed)
    # Also for a repeated cancellation: a refund that was paid may have come back since the first.
    if money.lost_credit and money.has_unpaid_refund:
        deduct_from_refunds(work, order.payment_id)
    change_answers(work.connection, {event.key: closed_id})


def _refuse_cancellation(
    work: UnitOfWork,
    working_set: WorkingSet,
    order: store.DisputedOrder,
    money: OrderMoney,
    *,
    by_operators: bool,
) -> Refused | None:
    if (
        order.is_reduced_card
        and find_orders(work.connection, [order.payment_id])[order.payment_id].totals.is_paid
    ):
        # Its chargeback has ended its holds, and the provider may still reverse that.
        money = replace(money, has_credit=True)
    return refuse_cancellation(working_set.holds_of(order), money, by_operators=by_operators)


def close_order(
    work: UnitOfWork, working_set: WorkingSet, order: store.DisputedOrder
) -> tuple[HeldPart, ...]:
    """Cancel an order with its disputes, unsent refunds and unreleased holds; return those holds."""
    mark_cancelled(work.connection, order.payment_id, now=work.now)
    store.cancel_disputes(work.connection, order)
    working_set.orders[order.shop_id, order.order_id] = replace(order, cancelled=True)
    ended = [
        (
            PostingKind.REFUND_CANCELLED,
            refund_part_id(part.refund_key, part.hold_id),
            part.seller_id,
            part.open_minor,
        )
        for part in cancel_refunds(work.connection, order.payment_id, now=work.now)
    ]
    holds = [hold for hold in working_set.holds_of(order) if hold.state is not HoldState.RELEASED]
    for hold in holds:
        working_set.change(order, replace(hold, state=HoldState.CANCELLED, disputes=frozenset()))
        ended.append((PostingKind.HOLD_CANCELLED, hold.hold_id, hold.seller_id, hold.remaining_minor))
    work.post(
        Posting(
            kind=kind,
            cause_id=cause_id,
            shop_id=order.shop_id,
            seller_id=seller_id,
            currency=order.currency,
            amount_minor=amount_minor,
        )
        for kind, cause_id, seller_id, amount_minor in ended
        if amount_minor
    )
    return tuple(
        HeldPart(
            hold_id=str(hold.hold_id),
            seller_id=hold.seller_id,
            amount=hold.remaining_minor,
            currency=hold.currency,
        )
        for hold in holds
    )


def _find_order(
    work: UnitOfWork, working_set: WorkingSet, event: InboundEvent, order_id: str
) -> store.DisputedOrder | None:
    """Return the event's order, or reject the event."""
    if not event.sender_active:
        reject(work, event, Refused(Reason.SHOP_SUSPENDED, "the shop is suspended"))
        return None
    order = working_set.order(event.shop_id, OrderId(order_id))
    if order is None:
        reject(work, event, Refused(Reason.UNKNOWN_ORDER, "order_id: no such order"))
    return order
