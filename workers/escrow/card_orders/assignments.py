"""Record a shop's or operators' assignment of a loss, or its withdrawal, and answer it."""

from collections.abc import Sequence
from enum import Enum, auto
from uuid import UUID

from sqlalchemy import Connection

from accounting.journal.unit_of_work import UnitOfWork
from infra.messaging.inbox import change_answers
from infra.messaging.ingress import InboundEvent
from ledger.ids import SellerId, ShopId, key_id, loss_answer_id
from schemas.losses import LossAssigned, LossWithdrawn
from schemas.outgoing import LossAccepted, LossRejected
from schemas.reasons import Reason
from workers.escrow.card_orders import store
from workers.escrow.card_orders.decisions import refuse_loss
from workers.escrow.card_orders.rebooking import rebook_orders, request_case_update
from workers.escrow.clawbacks.part_store import find_adjustable_holds
from workers.escrow.disputes.store import DisputedOrder, lock_orders
from workers.escrow.disputes.working_set import NotHeldYet, order_key
from workers.ordering.store import EventKey
from workers.refusals import Refused
from workers.runtime.intake import Known, deduplicate_events, refuse_conflicts

LossEvent = LossAssigned | LossWithdrawn


class Recorded(Enum):
    """What became of an assignment or withdrawal that was not refused."""

    NEW = auto()
    REPEAT = auto()
    CONFLICT = auto()


def receive_losses(work: UnitOfWork, events: Sequence[InboundEvent]) -> None:
    """Record and book loss events, each of another order. A rejection does not use up the `loss_id`."""
    fresh = deduplicate_events(
        work,
        events,
        answer_ids=lambda valid: map(_rejection_id, valid),
        rejection=_rejection_of,
        find_known=_find_known,
    )
    losses = [(event, event.data) for event in fresh if isinstance(event.data, LossEvent)]
    keys = [order_key(event, data) for event, data in losses]
    orders = lock_orders(work.connection, keys, exclusive=True)
    changed: list[DisputedOrder] = []
    conflicts: list[InboundEvent] = []
    answers: dict[EventKey, UUID | None] = {}
    for (event, data), key in zip(losses, keys, strict=True):
        outcome: Recorded | Refused = Refused(Reason.SHOP_SUSPENDED, "the shop is suspended")
        if event.sender_active:
            outcome = record_loss(work, orders.get(key), data, event_id=event.envelope.id)
        if isinstance(outcome, Refused):
            rejected = _rejection_of(event, outcome.reason, outcome.detail)
            work.emit(_rejection_id(event), event.shop_id, rejected)
        elif outcome is Recorded.CONFLICT:
            conflicts.append(event)
        else:
            answer_id = _accepted_id(event.shop_id, data)
            answers[event.key] = answer_id
            if outcome is Recorded.NEW:
                changed.append(orders[key])
            else:
                work.answer_again([answer_id], shop_id=event.shop_id, event_id=event.envelope.id)
    rebook_orders(work, changed)
    change_answers(work.connection, answers)
    refuse_conflicts(work, conflicts, _rejection_of, _find_known)


def record_loss(
    work: UnitOfWork, order: DisputedOrder | None, data: LossEvent, *, event_id: str | None
) -> Recorded | Refused:
    """
    Store and accept a loss event of an exclusively locked order; `rebook_orders` then books it.

    `event_id` is None if operators act for the shop.

    Raises:
        NotHeldYet: the order's holds are not booked yet.
    """
    if order is None:
        return Refused(Reason.UNKNOWN_ORDER, "order_id: no such order")
    if not order.is_card:
        return Refused(Reason.INVALID_DATA, "order_id: the order is not paid through a provider")
    return _record(work, order, data, event_id)


def _record(
    work: UnitOfWork, order: DisputedOrder, data: LossEvent, event_id: str | None
) -> Recorded | Refused:
    losses = store.find_losses(work.connection, order.shop_id, order.order_id)
    known = losses.pop(data.loss_id, None)
    shares: dict[SellerId, int] = {}
    values: dict[str, object]
    if isinstance(data, LossAssigned):
        shares = {SellerId(share.seller_id): share.amount for share in data.shares}
        if known and known.shares:
            return Recorded.REPEAT if known.shares == shares else Recorded.CONFLICT
        listed = [share.model_dump() for share in data.shares]
        values = {"shares": listed, "assigned_at": work.now, "assignment_event_id": event_id}
        # An earlier withdrawal is booked without these shares.
        values["booked_as"] = None
    elif known and known.is_withdrawn:
        return Recorded.REPEAT
    else:
        values = {"withdrawn_at": work.now, "withdrawal_event_id": event_id}
    holds = find_adjustable_holds(work.connection, [order.payment_id])
    if not holds:
        raise NotHeldYet(f"order {order.order_id} is received but not held yet")
    splits = {hold.key.seller_id: hold.amount_minor for hold in holds}
    others = sum(loss.is_assigned_or_withdrawn for loss in losses.values())
    if refused := refuse_loss(shares, splits, other_losses=others):
        return refused
    store.write_loss(work.connection, order.shop_id, order.order_id, data.loss_id, **values)
    store.mark_waiting(work.connection, order.shop_id, order.order_id, now=work.now)
    if order.has_cases:
        request_case_update(work, order.payment_id)
    answer_id = _accepted_id(order.shop_id, data)
    accepted = LossAccepted(
        loss_id=data.loss_id,
        order_id=order.order_id,
        event_id=event_id or answer_id.hex,
        change="assigned" if isinstance(data, LossAssigned) else "withdrawn",
    )
    work.emit(answer_id, order.shop_id, accepted)
    return Recorded.NEW


def _accepted_id(shop_id: ShopId, data: LossEvent) -> UUID:
    return loss_answer_id(data.TYPE, shop_id, data.order_id, data.loss_id)


def _rejection_id(event: InboundEvent) -> UUID:
    return key_id(f"rejection:{event.envelope.type}", event.envelope.source, event.envelope.id)


def _rejection_of(event: InboundEvent, reason: Reason, detail: str) -> LossRejected:
    data = event.data if isinstance(event.data, LossEvent) else None
    return LossRejected(
        loss_id=data.loss_id if data else event.subject_id,
        order_id=data.order_id if data else None,
        event_id=event.envelope.id,
        reason=reason,
        detail=detail,
    )


def _find_known(connection: Connection, event: InboundEvent) -> Known | None:
    if not isinstance(event.data, LossAssigned):
        return None
    known = store.find_losses(connection, event.shop_id, event.data.order_id).get(event.data.loss_id)
    return Known(known.assignment_event_id or "", "shares") if known else None
