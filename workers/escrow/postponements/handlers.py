"""
Book `order.postponed`, and keep a delivery behind the postponements that arrived before it.

Like a dispute, a postponement takes effect if it reached the broker in time, and a suspended shop may send
it. If a restore may have lost a change of the shop's terms, `--postpone-days` does not limit a replayed one.
So it can be accepted although it was first rejected, and the shop gets both answers.
"""

from collections.abc import Sequence
from dataclasses import replace
from uuid import UUID

from accounting.journal.unit_of_work import UnitOfWork
from infra.messaging.inbox import change_answers
from infra.messaging.ingress import InboundEvent
from infra.rabbitmq.topology import ESCROW_DISPUTE
from ledger.ids import OrderId, derive_id
from ledger.protection_period import MAX_POSTPONE_DAYS
from schemas.order_updates import OrderDelivered, OrderPostponed
from schemas.outgoing import PostponementAccepted
from workers.escrow.holds.resume import set_timers
from workers.escrow.holds.store import write_deadlines
from workers.escrow.postponements import store
from workers.escrow.postponements.decisions import decide_postponement
from workers.ordering.decisions import postponement_subject
from workers.ordering.handlers import Deferral, EventDeferrer
from workers.refusals import Refused


def postpone(
    work: UnitOfWork, event: InboundEvent, data: OrderPostponed, *, payment_id: UUID, answer_id: UUID
) -> Refused | None:
    """Move the deadlines of an order whose holds are locked, and answer; or return why not."""
    shipments = store.find_shipments(work.connection, payment_id)
    # The replay runs before operators repeat their lost actions, and a release cannot be undone.
    if event.is_replayed and store.may_have_lost_terms(work.connection, event.shop_id):
        shipments = [replace(shipment, postpone_days=MAX_POSTPONE_DAYS) for shipment in shipments]
    decision = decide_postponement(shipments, data.seller_ids, data.deliver_by)
    if isinstance(decision, Refused):
        return decision
    # A replay may decide otherwise, and the shop would skip an answer under the lost one's id.
    accepted_id = derive_id("postponement_accepted", answer_id)
    change_answers(work.connection, {event.key: accepted_id})
    write_deadlines(work.connection, dict.fromkeys(decision.moved, accepted_id), data.deliver_by)
    holds = store.describe_holds(work.connection, decision.covered)
    # The first timer has already fired if the hold was due, and waited for its credit.
    set_timers(work, {hold_id: holds[hold_id].release_at for hold_id in decision.moved})
    accepted = PostponementAccepted(
        order_id=data.order_id,
        event_id=event.envelope.id,
        holds=tuple(holds[hold_id] for hold_id in decision.covered),
        reply_only=None if decision.moved else True,
    )
    work.emit(accepted_id, event.shop_id, accepted)
    return None


def await_postponements(work: UnitOfWork, events: Sequence[InboundEvent]) -> list[Deferral]:
    """
    Defer the deliveries that come after their deadline, until earlier and replayed events are booked.

    The order matters only for holds from before 0.13, which get a full period if a postponement came first.
    They await no other pending event of their order: that may itself wait for the end of a replay.
    """
    orders = {
        event.key: (event.shop_id, OrderId(event.data.order_id))
        for event in events
        if isinstance(event.data, OrderDelivered) and event.sender_active
    }
    late = store.find_late_orders(work.connection, set(orders.values()), now=work.now) if orders else ()
    subjects = {key: postponement_subject(*order) for key, order in orders.items() if order in late}
    if not subjects:
        return []
    deferrer = EventDeferrer(work, subjects, awaits=ESCROW_DISPUTE)
    return deferrer.defer([event for event in events if event.key in subjects])
