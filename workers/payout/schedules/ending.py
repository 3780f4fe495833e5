"""
End schedules inside the transaction that makes it necessary, and notify their shops.

An undecided run of an ended schedule is rejected, and a pending or accepted one continues. A payout that
fails because of its seller's debt ends no schedule.
"""

from collections.abc import Iterable, Mapping
from uuid import UUID

from accounting.journal.unit_of_work import UnitOfWork
from ledger.states import ScheduleEnd
from schemas.outgoing import SellerScheduleEnded
from workers.business_keys import SellerKey
from workers.payout.schedules import store
from workers.payout.schedules.decisions import ScheduleKey, ended_event_id


def end_schedules(
    work: UnitOfWork,
    seller: SellerKey,
    reason: ScheduleEnd,
    *,
    destination_id: str | None = None,
    currency: str | None = None,
) -> int:
    """
    End the active schedules of a seller, or those of one destination or currency; return how many.

    The seller's row must be locked, so that no schedule is set and no run is decided meanwhile.
    """
    shop_id, seller_id = seller
    active = store.find_active(work.connection, shop_id, seller_id)
    keys = [
        schedule.key
        for schedule in active
        if destination_id in {None, schedule.destination_id} and currency in {None, schedule.currency}
    ]
    return end_by_key(work, dict.fromkeys(keys, reason))


def end_schedules_of_payouts(work: UnitOfWork, reasons: Mapping[UUID, ScheduleEnd]) -> int:
    """End the schedules whose runs these failed, returned or rejected payouts are; return how many."""
    of_runs = store.find_schedules_of_runs(work.connection, reasons)
    return end_by_key(work, {key: reasons[payout_id] for payout_id, key in of_runs.items()})


def end_by_key(work: UnitOfWork, reasons: Mapping[ScheduleKey, ScheduleEnd]) -> int:
    """End those of the schedules that are still active; return how many. The first reason stays."""
    if not reasons:
        return 0
    locked = store.find_schedules(work.connection, reasons, lock=True)
    active = [key for key, schedule in locked.items() if schedule.ended_at is None]
    for reason in {reasons[key] for key in active}:
        _end(work, (key for key in active if reasons[key] is reason), reason)
    return len(active)


def _end(work: UnitOfWork, keys: Iterable[ScheduleKey], reason: ScheduleEnd) -> None:
    ended = list(keys)
    store.mark_ended(work.connection, ended, reason, now=work.now)
    for key in ended:
        work.emit(
            ended_event_id(key),
            key.shop_id,
            SellerScheduleEnded(schedule_id=key.schedule_id, seller_id=key.seller_id, reason=reason.value),
        )
