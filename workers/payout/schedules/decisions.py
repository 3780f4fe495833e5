"""When a schedule is due, the ids of its runs, and which runs it allows: pure rules. Dates are in UTC."""

from calendar import day_name, monthrange
from dataclasses import dataclass
from datetime import UTC, date, datetime, timedelta
from typing import Final, NamedTuple, assert_never
from uuid import UUID

from ledger.ids import SellerId, ShopId, key_id
from ledger.states import ScheduleEnd
from schemas.reasons import Reason
from schemas.seller_schedules import Interval
from workers.refusals import Refused

_DAY: Final = timedelta(days=1)

DISABLED: Final = Refused(Reason.SCHEDULES_DISABLED, "the shop does not offer scheduled payouts")
UNKNOWN_SCHEDULE: Final = Refused(Reason.UNKNOWN_SCHEDULE, "the seller has no such schedule")


def utc_date(instant: datetime) -> date:
    return instant.astimezone(UTC).date()


@dataclass(frozen=True, slots=True)
class Recurrence:
    """The dates on which a schedule is due. `day` is the ISO weekday or the day of the month."""

    interval: Interval
    day: int | None = None

    def is_due(self, on: date) -> bool:
        match self.interval:
            case "daily":
                return True
            case "weekly":
                return on.isoweekday() == self.day
            case "monthly":
                # A month without that day pays on its last.
                return on.day == min(self.day or 0, monthrange(on.year, on.month)[1])
            case _:
                assert_never(self.interval)

    def __str__(self) -> str:
        if self.day is None:
            return self.interval
        return (
            f"weekly on {day_name[self.day - 1]}"
            if self.interval == "weekly"
            else f"monthly on day {self.day}"
        )

    def first_from(self, start: date) -> date:
        """Return the first due date that is not before `start`."""
        dates = (start + days * _DAY for days in range(32))
        return next(filter(self.is_due, dates))

    def last_until(self, end: date) -> date:
        """Return the last due date that is not after `end`."""
        dates = (end - days * _DAY for days in range(32))
        return next(filter(self.is_due, dates))


class ScheduleKey(NamedTuple):
    """A schedule's id is unique per seller, so that no seller can use up the id of another."""

    shop_id: ShopId
    seller_id: SellerId
    schedule_id: str


@dataclass(frozen=True, slots=True)
class Schedule:
    """A schedule whose password was accepted. `next_due` is the first due date after its last run."""

    shop_id: ShopId
    seller_id: SellerId
    schedule_id: str
    destination_id: str
    currency: str
    recurrence: Recurrence
    next_due: date
    set_at: datetime
    ended_at: datetime | None = None
    end_reason: ScheduleEnd | None = None

    @property
    def key(self) -> ScheduleKey:
        return ScheduleKey(self.shop_id, self.seller_id, self.schedule_id)

    def next_payday(self, today: date) -> date:
        """Return the next due date that has no run yet, today at the earliest."""
        return self.recurrence.first_from(max(today, self.next_due))

    def open_due_date(self, today: date) -> date | None:
        """Return the latest due date if it has no run yet. It stands for all the earlier ones without one."""
        due = self.recurrence.last_until(today)
        return due if due >= self.next_due else None


def run_id(key: ScheduleKey, due: date) -> str:
    """Return the `withdrawal_id` of a schedule's run; `schemas.withdrawal_requested` reserves this form."""
    return f"schedule-{due:%Y%m%d}-{key_id('schedule', *key).hex}"


def ended_event_id(key: ScheduleKey) -> UUID:
    """Return the id of a schedule's single `seller.schedule_ended`."""
    return key_id("schedule_ended", *key)


def refuse_inactive(schedule: Schedule) -> Refused | None:
    if schedule.end_reason is None:
        return None
    return Refused(Reason.UNKNOWN_SCHEDULE, f"the schedule has ended ({schedule.end_reason})")


def validate_run(
    schedule: Schedule, *, withdrawal_id: str, destination_id: str, currency: str, signed_on: date
) -> date | Refused:
    """
    Return the due date of a run that a schedule allows.

    The date follows from the day on which the run was signed, not from the day on which it is processed. A
    run that waited in a queue, or is replayed days later, thus gets the answer that it would have got.
    """
    if (refused := refuse_inactive(schedule)) is not None:
        return refused
    if destination_id != schedule.destination_id:
        return Refused(Reason.INVALID_DATA, "destination_id: differs from the schedule's")
    if currency != schedule.currency:
        return Refused(Reason.INVALID_DATA, "currency: differs from the schedule's")
    due = schedule.open_due_date(signed_on)
    if due is None or withdrawal_id != run_id(schedule.key, due):
        return Refused(Reason.INVALID_DATA, "withdrawal_id: is not the id of a run that is due")
    return due
