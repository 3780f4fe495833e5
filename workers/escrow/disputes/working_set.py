"""The locked working set of disputes and refunds, and helpers that answer their events."""

from dataclasses import dataclass, field
from datetime import datetime
from typing import Protocol
from uuid import UUID

from sqlalchemy import Connection

from accounting.journal.postings import SellerCurrency
from accounting.journal.unit_of_work import UnitOfWork
from infra.messaging.ingress import InboundEvent
from ledger.event_ids import dispute_answer_id
from ledger.ids import OrderId, ShopId, key_id
from ledger.states import DisputeState
from schemas.disputes import DisputeOpened, DisputeResolved, RefundRequested
from schemas.losses import LossAssigned, LossWithdrawn
from schemas.order_updates import OrderCancelled, OrderDelivered, OrderPostponed
from schemas.outgoing import (
    CancellationRejected,
    DeliveryRejected,
    DisputeRejected,
    PostponementRejected,
    RefundRejected,
)
from schemas.outgoing_data import OutgoingData
from schemas.reasons import Reason
from workers.business_keys import OrderKey, ShopCurrency
from workers.escrow.disputes import store
from workers.escrow.disputes.decisions import ProtectedHold, RefundCover
from workers.ordering.store import EventKey
from workers.refusals import Refused
from workers.runtime.intake import Known, first_difference

# The events that name their order; a resolution names only its dispute.
NAMES_ORDER = (
    DisputeOpened,
    RefundRequested,
    OrderDelivered,
    OrderPostponed,
    OrderCancelled,
    LossAssigned,
    LossWithdrawn,
)
_UPDATE_REJECTIONS = {
    OrderDelivered.TYPE: DeliveryRejected,
    OrderPostponed.TYPE: PostponementRejected,
    OrderCancelled.TYPE: CancellationRejected,
}


class _NamesOrder(Protocol):
    @property
    def order_id(self) -> str: ...


def order_key(event: InboundEvent, data: _NamesOrder) -> OrderKey:
    """Return the key of the order that a shop's event names in its `data`."""
    return event.shop_id, OrderId(data.order_id)


class NotHeldYet(Exception):
    """The order is received but its holds are not booked yet."""


@dataclass(slots=True)
class WorkingSet:
    """The locked disputes, orders and holds that one group of dispute and refund events works on."""

    disputes: dict[store.DisputeKey, store.Dispute]
    orders: dict[OrderKey, store.DisputedOrder]
    holds: dict[UUID, dict[UUID, ProtectedHold]]
    known_refunds: dict[store.RefundRequestKey, bytes]
    # The events stand for operators' decisions; the shop has not sent them.
    by_operators: bool = False
    changed: dict[UUID, ProtectedHold] = field(default_factory=dict)
    # The locked balances that refunds after release draw on, in minor units.
    available: dict[SellerCurrency, int] = field(default_factory=dict)
    cover: dict[ShopCurrency, RefundCover] = field(default_factory=dict)
    # When a refund counts as requested. None for an imported one, which the bank has paid.
    asked_at: dict[EventKey, datetime | None] = field(default_factory=dict)

    def order(self, shop_id: ShopId, order_id: OrderId) -> store.DisputedOrder | None:
        order = self.orders.get((shop_id, order_id))
        if order is not None and not self.holds[order.payment_id]:
            raise NotHeldYet(f"order {order_id} is received but not held yet")
        return order

    def is_open(self, dispute: store.Dispute) -> bool:
        """Return whether a dispute is open; a cancellation earlier in this round may have ended it."""
        order = self.orders.get((dispute.shop_id, dispute.order_id))
        return dispute.state == DisputeState.OPEN and not (order is not None and order.cancelled)

    def holds_of(self, order: store.DisputedOrder) -> list[ProtectedHold]:
        return list(self.holds[order.payment_id].values())

    def change(self, order: store.DisputedOrder, hold: ProtectedHold) -> None:
        self.holds[order.payment_id][hold.hold_id] = hold
        self.changed[hold.hold_id] = hold


def answer_id(event: InboundEvent) -> UUID:
    match event.data:
        case DisputeOpened(dispute_id=id_) | DisputeResolved(dispute_id=id_) | RefundRequested(refund_id=id_):
            return dispute_answer_id(event.envelope.type, event.sender_id, id_)
        case OrderDelivered() | OrderPostponed() | OrderCancelled():
            # A rejection is not final for the order. An accepted event replaces this id.
            return key_id(f"answer:{event.envelope.type}", event.envelope.source, event.envelope.id)
        case _:
            raise TypeError(f"{event.envelope.type} is not a dispute or refund event")


def answer_again(work: UnitOfWork, event: InboundEvent) -> None:
    """Answer a duplicate request by re-publishing the original answer."""
    work.answer_again([answer_id(event)], shop_id=event.shop_id, event_id=event.envelope.id)


def find_known(connection: Connection, event: InboundEvent) -> Known | None:
    """Look up the stored dispute or refund with the event's id, and name the field that differs."""
    match event.data:
        case DisputeOpened(dispute_id=id_, order_id=order_id, reason=reason):
            known = store.find_dispute(connection, event.shop_id, id_)
            requested = {"order_id": order_id, "reason": reason}
            other_field = "seller_ids"
        case DisputeResolved(dispute_id=id_, new_period=new_period):
            is_same_period = store.has_new_period(connection, event.shop_id, id_) == bool(new_period)
            # The id of the event that resolved a dispute is not stored.
            return Known(event.envelope.id, "refunds" if is_same_period else "new_period")
        case RefundRequested(refund_id=id_, order_id=order_id):
            known = store.find_refund(connection, event.shop_id, id_)
            requested = {"order_id": order_id}
            other_field = "refunds"
        case OrderDelivered() | OrderPostponed() | OrderCancelled():
            return None
        case _:
            raise TypeError(f"{event.envelope.type} is not a dispute or refund event")
    return known and Known(known.event_id, first_difference(known.content, requested) or other_field)


def rejection_of(event: InboundEvent, reason: Reason, detail: str) -> OutgoingData:
    data = event.data
    order_id = data.order_id if isinstance(data, NAMES_ORDER) else None
    if (rejected := _UPDATE_REJECTIONS.get(event.envelope.type)) is not None:
        return rejected(
            order_id=order_id or event.subject_id, event_id=event.envelope.id, reason=reason, detail=detail
        )
    if event.envelope.type == RefundRequested.TYPE:
        refund_id = data.refund_id if isinstance(data, RefundRequested) else event.subject_id
        return RefundRejected(
            refund_id=refund_id, order_id=order_id, event_id=event.envelope.id, reason=reason, detail=detail
        )
    dispute_id = data.dispute_id if isinstance(data, DisputeOpened | DisputeResolved) else event.subject_id
    return DisputeRejected(
        dispute_id=dispute_id, order_id=order_id, event_id=event.envelope.id, reason=reason, detail=detail
    )


def reject(work: UnitOfWork, event: InboundEvent, decision: object) -> None:
    if isinstance(decision, Refused):
        work.emit(answer_id(event), event.shop_id, rejection_of(event, decision.reason, decision.detail))
