"""
Handlers for what a shop reports about a held order: disputes, refunds, deliveries and cancellations.

Each of them locks the hold's row first, as a release does, so each cent goes to only one of them.
"""

from collections.abc import Sequence
from datetime import UTC, datetime
from functools import partial
from uuid import UUID

import structlog

from accounting.journal.unit_of_work import UnitOfWork
from infra.messaging.inbox import change_answers
from infra.messaging.ingress import InboundEvent
from infra.postgres.deployment import Gate
from infra.rabbitmq.topology import ESCROW_DISPUTE, PAYMENT_BANK, PAYMENT_INTAKE
from ledger.ids import OrderId, SellerId, key_id
from ledger.references import comparable
from ledger.states import DisputeState
from schemas.disputes import DisputeOpened, DisputeResolved, RefundRequested
from schemas.handling import Asset
from schemas.inbound import queues_that_reduce
from schemas.order_updates import OrderCancelled, OrderDelivered, OrderPostponed
from schemas.outgoing import DisputeAccepted
from schemas.reasons import Reason
from workers.escrow.card_orders.disputes import find_named_sellers, record_opening, record_resolution
from workers.escrow.card_orders.takeover import holds_to_refund
from workers.escrow.disputes import case_store, store
from workers.escrow.disputes.decisions import (
    decide_dispute,
    decide_resolution,
    name_fees,
)
from workers.escrow.disputes.freezing import freeze_holds, unfreeze_holds
from workers.escrow.disputes.late_refunds import lock_balances
from workers.escrow.disputes.order_updates import cancel, deliver, repeat_schedules
from workers.escrow.disputes.refunds import (
    give_back_parts,
    named_fees,
    request_refund,
    respect_lost_refunds,
)
from workers.escrow.disputes.working_set import (
    NAMES_ORDER,
    NotHeldYet,
    WorkingSet,
    answer_again,
    answer_id,
    find_known,
    order_key,
    reject,
    rejection_of,
)
from workers.escrow.holds.missing_deliveries import warn_of_missing_delivery
from workers.escrow.holds.periods import renew_periods
from workers.escrow.holds.store import write_refunded
from workers.escrow.postponements.handlers import await_postponements, postpone
from workers.ordering.decisions import dispute_subject, payment_subject, reference_subject
from workers.ordering.handlers import Deferral, EventDeferrer, leave_out
from workers.ordering.lost_decision_store import find_missing_decisions
from workers.ordering.recovery_store import SET_ASIDE_AWAITS
from workers.ordering.store import find_charged_back_sellers
from workers.refusals import Refused, refuse_until_finalized
from workers.runtime.errors import LostRace
from workers.runtime.intake import deduplicate_events, refuse, refuse_conflicts, refuse_keeping_key

log = structlog.get_logger(__name__)

_UNKNOWN_ORDER = Refused(Reason.UNKNOWN_ORDER, "order_id: no such order")
# Refunds do not wait for each other.
_BEFORE_LATE_REFUNDS = [queue for queue in queues_that_reduce(Asset.BALANCE) if queue != ESCROW_DISPUTE]


def receive_or_defer(
    work: UnitOfWork, events: Sequence[InboundEvent], set_aside: Sequence[InboundEvent]
) -> list[Deferral]:
    """Book one round, and return the events that must wait; `set_aside` are refunds that already must."""
    deferred: list[Deferral] = []
    if set_aside:
        deferred += EventDeferrer(work, {}, awaits=SET_ASIDE_AWAITS).defer([], unfinished=set_aside)
    deferred += await_orders(work, leave_out(events, deferred))
    deferred += _await_disputes(work, events)
    deferred += await_postponements(work, leave_out(events, deferred))
    deferred += _await_credits(work, leave_out(events, deferred))
    for queue in _BEFORE_LATE_REFUNDS:
        deferred += _await_chargebacks(work, leave_out(events, deferred), queue)
    duplicates: list[InboundEvent] = []
    fresh = deduplicate_events(
        work,
        leave_out(events, deferred),
        answer_ids=partial(map, answer_id),
        rejection=rejection_of,
        duplicates=duplicates,
        find_known=find_known,
    )
    for event in duplicates:
        if isinstance(event.data, OrderDelivered):
            repeat_schedules(work, event, event.data)
    receive_round(work, fresh)
    return deferred


def await_orders(work: UnitOfWork, events: Sequence[InboundEvent]) -> list[Deferral]:
    """Defer events whose order is not held yet, or whose `order.paid` may still be queued."""
    asking = [
        (event, order_key(event, event.data))
        for event in events
        if isinstance(event.data, NAMES_ORDER)
        and (event.sender_active or isinstance(event.data, DisputeOpened | OrderPostponed))
    ]
    if not asking:
        return []
    subjects = {event.key: payment_subject(*order) for event, order in asking}
    deferrer = EventDeferrer(work, subjects, awaits=PAYMENT_INTAKE)
    is_held = store.find_whether_held(work.connection, {order for _, order in asking})
    return deferrer.defer(
        [event for event, order in asking if order not in is_held],
        unfinished=[event for event, order in asking if is_held.get(order) is False],
    )


def _await_disputes(work: UnitOfWork, events: Sequence[InboundEvent]) -> list[Deferral]:
    """Defer dispute resolutions whose `dispute.opened` event may not have been processed yet."""
    resolving = [
        (event, (event.shop_id, event.data.dispute_id))
        for event in events
        if isinstance(event.data, DisputeResolved) and event.sender_active
    ]
    if not resolving:
        return []
    subjects = {event.key: dispute_subject(*dispute) for event, dispute in resolving}
    deferrer = EventDeferrer(work, subjects, awaits=ESCROW_DISPUTE)
    known = store.find_known_disputes(work.connection, {dispute for _, dispute in resolving})
    return deferrer.defer([event for event, dispute in resolving if dispute not in known])


def _await_credits(work: UnitOfWork, events: Sequence[InboundEvent]) -> list[Deferral]:
    """Defer cancellations until the bank's earlier events are booked; one may be the order's credit."""
    orders = {
        event.key: order_key(event, event.data)
        for event in events
        if isinstance(event.data, OrderCancelled) and event.sender_active
    }
    if not orders:
        return []
    references = store.find_bank_references(work.connection, set(orders.values()))
    subjects = {
        key: reference_subject("credited", comparable(references[order]))
        if order in references
        else payment_subject(*order)
        for key, order in orders.items()
    }
    deferrer = EventDeferrer(work, subjects, awaits=PAYMENT_BANK)
    return deferrer.defer([event for event in events if event.key in subjects])


def _await_chargebacks(work: UnitOfWork, events: Sequence[InboundEvent], queue: str) -> list[Deferral]:
    """Defer refunds of released money until earlier events of `queue`, and their clawbacks, are booked."""
    # A replay has already awaited all that arrived before a replayed event.
    refunds = [
        (event, event.data)
        for event in events
        if isinstance(event.data, RefundRequested) and event.sender_active and not event.is_replayed
    ]
    if not refunds:
        return []
    released = store.find_refundable_sellers(
        work.connection, {order_key(event, data) for event, data in refunds}
    )
    late = []
    for event, data in refunds:
        asked = {SellerId(refund.seller_id) for refund in data.refunds}
        if sellers := released.get(order_key(event, data), set()) & asked:
            late.append((event, data.order_id, sellers))
    if not late:
        return []
    subjects = {event.key: payment_subject(event.sender_id, order_id) for event, order_id, _ in late}
    deferrer = EventDeferrer(work, subjects, awaits=queue, awaits_replay=False)
    charged_back = find_charged_back_sellers(work.connection, now=work.now, for_refunds=True)
    unfinished = {
        event.key: event
        for event, _, sellers in late
        if any((event.shop_id, seller_id) in charged_back for seller_id in sellers)
    }
    others = [event for event, _, _ in late if event.key not in unfinished]
    return deferrer.defer(others, unfinished=list(unfinished.values()))


def receive_round(
    work: UnitOfWork, events: Sequence[InboundEvent], *, is_import: bool = False, by_operators: bool = False
) -> None:
    """
    Book new, valid events in the caller's unit of work. No two events may share a key.

    With `is_import` they are refunds that a restore has lost, to which no refund period applies.
    """
    if not events:
        return
    working_set = _lock(work, events)
    working_set.by_operators = by_operators
    lock_balances(work, working_set, events, is_import=is_import)
    conflicts: list[InboundEvent] = []
    for event in events:
        fits = True
        match event.data:
            case DisputeOpened():
                fits = _open_dispute(work, working_set, event, event.data)
            case DisputeResolved():
                fits = _resolve_dispute(work, working_set, event, event.data)
            case RefundRequested():
                fits = request_refund(work, working_set, event, event.data)
            case OrderDelivered():
                deliver(work, working_set, event, event.data)
            case OrderPostponed():
                _postpone(work, working_set, event, event.data)
            case OrderCancelled():
                cancel(work, working_set, event, event.data, by_operators=by_operators)
            case _:
                raise TypeError(f"{event.envelope.type} is not a dispute or refund event")
        if not fits:
            conflicts.append(event)
    write_refunded(work.connection, list(working_set.changed.values()))
    refuse_conflicts(work, conflicts, rejection_of, find_known)


def _lock(work: UnitOfWork, events: Sequence[InboundEvent]) -> WorkingSet:
    """Lock disputes, then payments, then all holds, each in id order. All code uses this lock order."""
    dispute_keys = [
        (event.shop_id, event.data.dispute_id)
        for event in events
        if isinstance(event.data, DisputeOpened | DisputeResolved)
    ]
    cancelled = [order_key(event, event.data) for event in events if isinstance(event.data, OrderCancelled)]
    dispute_keys += [key for order in cancelled for key in store.find_open_disputes(work.connection, order)]
    disputes = store.lock_disputes(work.connection, dispute_keys)
    order_keys = {order_key(event, event.data) for event in events if isinstance(event.data, NAMES_ORDER)} | {
        (dispute.shop_id, dispute.order_id) for dispute in disputes.values()
    }
    may_change = any(
        isinstance(event.data, OrderCancelled | RefundRequested | DisputeResolved) for event in events
    )
    orders = store.lock_orders(work.connection, order_keys, exclusive=may_change)
    holds = store.lock_holds_of(work.connection, [order.payment_id for order in orders.values()])
    refund_keys = [
        (event.shop_id, event.data.refund_id) for event in events if isinstance(event.data, RefundRequested)
    ]
    known_refunds = store.find_refund_contents(work.connection, refund_keys)
    return WorkingSet(disputes=disputes, orders=orders, holds=holds, known_refunds=known_refunds)


def _open_dispute(
    work: UnitOfWork, working_set: WorkingSet, event: InboundEvent, data: DisputeOpened
) -> bool:
    """Freeze the disputed holds. Return False if the dispute id exists with different content."""
    known = working_set.disputes.get((event.shop_id, data.dispute_id))
    if known is not None:
        if known.content_hash != event.content_hash:
            return False
        answer_again(work, event)
        return True
    order = working_set.order(event.shop_id, OrderId(data.order_id))
    if order is None:
        refuse_keeping_key(work, [(event, _UNKNOWN_ORDER)], rejection_of)
        return True
    # A suspended shop may open a dispute too: it moves no money, and the holds' periods keep running.
    seller_ids = None if data.seller_ids is None else [SellerId(seller_id) for seller_id in data.seller_ids]
    decision = decide_dispute(working_set.holds_of(order), seller_ids, is_card=order.is_reduced_card)
    dispute_key = key_id("dispute", event.sender_id, data.dispute_id)
    hold_ids = [] if isinstance(decision, Refused) else [hold.hold_id for hold in decision.holds]
    row = store.NewDispute(
        dispute_key=dispute_key,
        shop_id=event.shop_id,
        dispute_id=data.dispute_id,
        order_id=OrderId(data.order_id),
        event_id=event.envelope.id,
        content_hash=event.content_hash,
        complaint=data.reason,
        state=(DisputeState.REJECTED if isinstance(decision, Refused) else DisputeState.OPEN).value,
        reason=decision.reason if isinstance(decision, Refused) else None,
        opened_at=work.now,
    )
    if not store.insert_dispute(work.connection, row, hold_ids):
        raise LostRace("the dispute was booked concurrently by another worker")
    if isinstance(decision, Refused):
        reject(work, event, decision)
        return True
    record_opening(work, order, working_set.holds_of(order), event, data)
    freeze_holds(work, working_set, order, dispute_key, data.dispute_id, hold_ids=hold_ids)
    work.emit(
        answer_id(event),
        event.shop_id,
        DisputeAccepted(
            dispute_id=data.dispute_id, order_id=order.order_id, event_id=event.envelope.id, change="opened"
        ),
    )
    return True


def _postpone(work: UnitOfWork, working_set: WorkingSet, event: InboundEvent, data: OrderPostponed) -> None:
    # A suspended shop may postpone, as it may dispute: no money moves, and the holds' periods keep running.
    order = working_set.order(event.shop_id, OrderId(data.order_id))
    if order is None:
        reject(work, event, _UNKNOWN_ORDER)
        return
    # The postponement reads the holds, which an earlier event of this round cannot have changed.
    refused = postpone(work, event, data, payment_id=order.payment_id, answer_id=answer_id(event))
    reject(work, event, refused)


def _resolve_dispute(
    work: UnitOfWork, working_set: WorkingSet, event: InboundEvent, data: DisputeResolved
) -> bool:
    """Book the resolution's refunds and unfreeze the rest. Return False if already resolved differently."""
    dispute = working_set.disputes.get((event.shop_id, data.dispute_id))
    # A freeze that its case has ended has an empty hash.
    if dispute is not None and dispute.resolution_hash:
        if dispute.resolution_hash != event.content_hash:
            return False
        answer_again(work, event)
        return True
    if not event.sender_active:
        _reject_resolution(work, event, Refused(Reason.SHOP_SUSPENDED, "the shop is suspended"))
        return True
    if dispute is None or not working_set.is_open(dispute):
        reason = Reason.UNKNOWN_ORDER if dispute is None else Reason.ALREADY_RESOLVED
        _reject_resolution(work, event, Refused(reason, "dispute_id: no such open dispute"))
        return True
    order = working_set.order(event.shop_id, dispute.order_id)
    if order is None:
        raise NotHeldYet(f"order {dispute.order_id} of a dispute cannot be found")
    hold_ids = store.find_disputed_holds(work.connection, dispute.dispute_key)
    disputed_sellers = find_named_sellers(work, order, data.dispute_id)
    asked = {SellerId(refund.seller_id): refund.amount for refund in data.refunds}
    decision, excess = decide_resolution(
        holds_to_refund(work, working_set, order), hold_ids, disputed_sellers, asked
    )
    decision = (
        _refuse_before_gate(work, data)
        or _refuse_overtaken(work, event, data, dispute)
        or _refuse_decided(work, working_set, dispute)
        or respect_lost_refunds(work, working_set, order, decision)
    )
    if isinstance(decision, Refused):
        _reject_resolution(work, event, decision)
        return True
    if decision.parts:
        refund = name_fees(decision, asked, named_fees(data))
        give_back_parts(work, working_set, event, order, refund, origin="dispute", refund_id=data.dispute_id)
    record_resolution(work, order, data.dispute_id, disputed_sellers, excess, fees_minor=named_fees(data))
    store.mark_resolved(
        work.connection,
        dispute.dispute_key,
        resolution_hash=event.content_hash,
        now=work.now,
        new_period=data.new_period,
    )
    disputed = [hold for hold in working_set.holds_of(order) if hold.hold_id in hold_ids]
    kept_ids = [hold.hold_id for hold in disputed if hold.remaining_minor]
    if data.new_period:
        renew_periods(work, kept_ids)
    unfreeze_holds(work, working_set, order, dispute.dispute_key, dispute.dispute_id)
    _emit_resolved(work, event, dispute, kept_ids, by_operators=working_set.by_operators)
    return True


def _emit_resolved(
    work: UnitOfWork,
    event: InboundEvent,
    dispute: store.Dispute,
    kept_ids: Sequence[UUID],
    *,
    by_operators: bool,
) -> None:
    work.emit(
        answer_id(event),
        event.shop_id,
        DisputeAccepted(
            dispute_id=dispute.dispute_id,
            order_id=dispute.order_id,
            event_id=event.envelope.id,
            change="resolved",
            warning=warn_of_missing_delivery(work.connection, kept_ids),
            by_operators=by_operators or None,
        ),
    )


def _refuse_before_gate(work: UnitOfWork, data: DisputeResolved) -> Refused | None:
    """The audit of 0.13.0 would take a renewed period for a forged one."""
    if data.new_period and not Gate.RELEASE_0_14.is_open(work.connection):
        return refuse_until_finalized("new_period")
    return None


def _refuse_decided(work: UnitOfWork, working_set: WorkingSet, dispute: store.Dispute) -> Refused | None:
    """The first decision counts, even if a restore has lost it and replays the shop's later one."""
    if working_set.by_operators:
        return None
    for lost in find_missing_decisions(work.connection):
        if (lost.shop_id, lost.origin, lost.subject_id) == (dispute.shop_id, "dispute", dispute.dispute_id):
            return Refused(Reason.ALREADY_RESOLVED, "dispute_id: operators have resolved it")
    return None


def _refuse_overtaken(
    work: UnitOfWork, event: InboundEvent, data: DisputeResolved, dispute: store.Dispute
) -> Refused | None:
    """A case's next notice freezes again. If it has overtaken a replayed resolution, the freeze must stay."""
    if data.refunds or not (event.is_replayed and event.message):
        return None
    signed_at = datetime.fromtimestamp(event.message.timestamp, UTC)
    if case_store.is_frozen_again(work.connection, dispute.dispute_key, resolved_at=signed_at):
        return Refused(Reason.ALREADY_RESOLVED, "dispute_id: a later notice of its case has frozen it again")
    return None


def _reject_resolution(work: UnitOfWork, event: InboundEvent, refused: Refused) -> None:
    """
    Refuse a resolution without ending its dispute.

    The dispute stays open and needs another resolution, so the answer's id derives from the message, not from
    the dispute id.
    """
    answer_id = key_id("answer:dispute.resolved", event.envelope.source, event.envelope.id)
    change_answers(work.connection, {event.key: answer_id})
    refuse(work, event, answer_id, refused.reason, refused.detail, rejection=rejection_of)
