"""Freeze and unfreeze locked holds for one dispute, and notify the shop."""

from collections.abc import Iterable
from uuid import UUID

from accounting.journal.unit_of_work import UnitOfWork
from ledger.event_ids import DisputeEvent, dispute_event_id
from ledger.states import HoldState
from schemas.outgoing import HoldFrozen, HoldUnfrozen
from workers.escrow.disputes import store
from workers.escrow.disputes.decisions import ProtectedHold, freeze, unfreeze
from workers.escrow.disputes.working_set import WorkingSet
from workers.escrow.holds.resume import set_timer
from workers.escrow.holds.store import find_release_times, mark_allowed


def freeze_holds(
    work: UnitOfWork,
    working_set: WorkingSet,
    order: store.DisputedOrder,
    dispute_key: UUID,
    dispute_id: str,
    *,
    hold_ids: Iterable[UUID],
) -> None:
    for hold_id in hold_ids:
        hold = working_set.holds[order.payment_id][hold_id]
        working_set.change(order, freeze(hold, dispute_key))
        event_id = dispute_event_id(DisputeEvent.FROZEN, dispute_key, hold_id)
        work.emit(event_id, order.shop_id, _describe(HoldFrozen, order, hold, dispute_id))


def unfreeze_holds(
    work: UnitOfWork, working_set: WorkingSet, order: store.DisputedOrder, dispute_key: UUID, dispute_id: str
) -> None:
    """
    End a dispute on its holds. Those that no other freezes get new timers: theirs may have fired already.

    Each timer fires at the hold's release time, or at once if that has passed.
    """
    freed: list[ProtectedHold] = []
    for hold_id in sorted(store.find_disputed_holds(work.connection, dispute_key)):
        before = working_set.holds[order.payment_id][hold_id]
        after = unfreeze(before, dispute_key)
        working_set.change(order, after)
        if before.state is HoldState.FROZEN and after.state is HoldState.HELD:
            freed.append(after)
    mark_allowed(work.connection, [hold.hold_id for hold in freed], now=work.now)
    times = find_release_times(work.connection, [hold.hold_id for hold in freed])
    for hold in freed:
        event_id = dispute_event_id(DisputeEvent.UNFROZEN, dispute_key, hold.hold_id)
        work.emit(event_id, order.shop_id, _describe(HoldUnfrozen, order, hold, dispute_id))
        set_timer(work, [hold.hold_id], at=times[hold.hold_id])


def _describe(
    event_type: type[HoldFrozen], order: store.DisputedOrder, hold: ProtectedHold, dispute_id: str
) -> HoldFrozen:
    return event_type(
        hold_id=str(hold.hold_id),
        order_id=order.order_id,
        seller_id=hold.seller_id,
        amount=hold.remaining_minor,
        currency=hold.currency,
        dispute_id=dispute_id,
    )
