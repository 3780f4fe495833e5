"""Whether a schedule's next payout can be expected on its due date. It only reads."""

from datetime import date, datetime
from enum import StrEnum

from sqlalchemy import Connection

from accounting.journal.postings import SellerCurrency
from workers.payout.schedules import store
from workers.payout.schedules.decisions import Schedule
from workers.payout.withdrawals.decisions import allows_minimum
from workers.payout.withdrawals.limit_store import find_limits_of
from workers.payout.withdrawals.scheduled.planning import is_late
from workers.payout.withdrawals.terms import Conditions


class RunWait(StrEnum):
    """Why a schedule's next payout has no date."""

    DISABLED = "disabled"  # the shop does not allow scheduled payouts
    LIMITED = "limited"  # a withdrawal limit is below the minimum
    BLOCKED = "blocked"  # the previous run is pending, or the seller is not verified
    BELOW_MINIMUM = "below_minimum"
    NO_MONEY = "no_money"
    LATE = "late"  # it was due on an earlier day, and is made as soon as the limits allow


def find_wait(
    connection: Connection, schedule: Schedule, conditions: Conditions, available_minor: int, *, now: datetime
) -> RunWait | None:
    """Return what an active schedule waits for besides its due date, given its seller's balance now."""
    if not store.find_scheduling_shops(connection, [schedule.shop_id]):
        return RunWait.DISABLED
    limits = find_limits_of(
        connection, SellerCurrency(schedule.shop_id, schedule.seller_id, schedule.currency)
    )
    if not allows_minimum(limits, conditions.minimum_minor):
        return RunWait.LIMITED
    candidates = store.find_candidates(
        connection, [schedule.shop_id], today=date.max, seller_id=schedule.seller_id
    )
    [candidate] = [other for other in candidates if other.schedule.key == schedule.key]
    if not candidate.may_run:
        return RunWait.BLOCKED
    if conditions.withdrawable(available_minor) < max(conditions.minimum_minor, 1):
        return RunWait.BELOW_MINIMUM if conditions.minimum_minor else RunWait.NO_MONEY
    return RunWait.LATE if is_late(connection, candidate, now=now) else None
