"""Apply a seller's request to set a schedule, after its password check, or to cancel one."""

from collections.abc import Collection
from dataclasses import replace
from datetime import UTC, date, datetime
from typing import Final

from accounting.journal.unit_of_work import UnitOfWork
from infra.messaging.ingress import InboundEvent
from ledger.states import ScheduleEnd
from schemas.reasons import Reason
from schemas.seller_schedules import SealedSchedule
from workers.payout.identity.destinations import store as seller_store
from workers.payout.identity.links.store import find_shops_with_page
from workers.payout.identity.passwords import store as password_store
from workers.payout.schedules import store
from workers.payout.schedules.decisions import (
    DISABLED,
    Recurrence,
    Schedule,
    ScheduleKey,
    utc_date,
)
from workers.payout.schedules.ending import end_by_key, end_schedules
from workers.refusals import UNKNOWN_DESTINATION, Refused

NOTHING_TO_CANCEL: Final = Refused(
    Reason.UNKNOWN_SCHEDULE, "the seller has no such schedule, and none can be set under this id any more"
)
_CLOSED: Final = Refused(Reason.UNKNOWN_DESTINATION, "the bank has reported that the account is closed")


def signing_day(work: UnitOfWork, event: InboundEvent) -> date:
    """Return the UTC day of an event's signature, which a backlog or a replay does not change."""
    if event.message is None:
        return utc_date(work.now)
    return utc_date(datetime.fromtimestamp(event.message.timestamp, UTC))


def refuse_unless_offered(work: UnitOfWork, shop_id: str) -> Refused | None:
    """Refuse a new schedule that would not run: the scheduler signs with the key of the seller page."""
    allowing = store.find_scheduling_shops(work.connection, [shop_id])
    return None if find_shops_with_page(work.connection, allowing) else DISABLED


def set_schedule(
    work: UnitOfWork, attempt: password_store.PasswordAttempt, content: SealedSchedule
) -> Refused | None:
    """Start a schedule in place of the seller's in that currency. The seller's row must be locked."""
    key = ScheduleKey(attempt.shop_id, attempt.seller_id, content.schedule_id)
    destination = (attempt.shop_id, attempt.seller_id, content.destination_id)
    known = seller_store.find_destinations(work.connection, [destination]).get(destination)
    if known is None or known.is_removed or known.is_by_operators:
        return UNKNOWN_DESTINATION
    if known.is_closed:
        return _CLOSED
    recurrence = Recurrence(content.interval, content.day)
    start = store.find_signing_day(work.connection, attempt.attempt_id) or utc_date(work.now)
    new = Schedule(
        shop_id=key.shop_id,
        seller_id=key.seller_id,
        schedule_id=key.schedule_id,
        destination_id=content.destination_id,
        currency=content.currency,
        recurrence=recurrence,
        next_due=recurrence.first_from(start),
        set_at=work.now,
    )
    if store.is_id_used(work.connection, key):
        return _refuse_unless_repeated(new, store.find_schedules(work.connection, [key]).get(key))
    end_schedules(work, attempt.seller_key, ScheduleEnd.REPLACED, currency=content.currency)
    store.insert_schedule(work.connection, new, attempt_id=attempt.attempt_id)
    return None


def _refuse_unless_repeated(new: Schedule, known: Schedule | None) -> Refused | None:
    if known is not None and known == replace(new, next_due=known.next_due, set_at=known.set_at):
        return None
    state = "has ended" if known is None or known.ended_at else "already exists with different details"
    return Refused(Reason.CONFLICTING_DUPLICATE, f"schedule_id {new.schedule_id} {state}; use a new id")


def cancel_schedules(work: UnitOfWork, keys: Collection[ScheduleKey]) -> set[ScheduleKey]:
    """
    End schedules; return those that exist, including any that had ended before.

    A cancellation can overtake its schedule, which needs a password check first. It therefore uses up an
    unknown id: in whichever order the two are processed, the schedule does not run.
    """
    password_store.lock_sellers(work.connection, ((key.shop_id, key.seller_id) for key in keys))
    known = set(store.find_schedules(work.connection, keys))
    end_by_key(work, dict.fromkeys(known, ScheduleEnd.CANCELLED))
    if unknown := set(keys) - known:
        store.insert_cancelled_ids(work.connection, unknown, now=work.now)
    return known
