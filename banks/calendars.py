"""The bank's calendar: business days, and the execution date of a payment submitted now."""

from collections.abc import Collection, Iterator
from dataclasses import dataclass
from datetime import date, datetime, time, timedelta
from functools import cache
from zoneinfo import ZoneInfo

lazy from holidays import financial_holidays

_SATURDAY = 5
_LONGEST_HOLIDAY_DAYS = 60


def is_target_holiday(day: date) -> bool:
    """Whether TARGET, the euro settlement system, is closed on this weekday."""
    return day in _target_holidays(day.year)


@cache
def _target_holidays(year: int) -> frozenset[date]:
    return frozenset(financial_holidays("XECB", years=year))


@dataclass(frozen=True, slots=True)
class BankDays:
    """A bank's calendar.

    Args:
        zone: the bank's time zone.
        cut_off: the latest time for same-day execution.
        holidays: closing days other than weekends; None for the TARGET calendar.
    """

    zone: ZoneInfo
    cut_off: time
    holidays: Collection[date] | None = None

    def is_business_day(self, day: date) -> bool:
        if day.weekday() >= _SATURDAY:
            return False
        return not is_target_holiday(day) if self.holidays is None else day not in self.holidays

    def next_business_day(self, day: date) -> date:
        """Return the day itself, or the first business day after it."""
        for ahead in range(_LONGEST_HOLIDAY_DAYS):
            found = day + timedelta(days=ahead)
            if self.is_business_day(found):
                return found
        raise ValueError(f"no business day within {_LONGEST_HOLIDAY_DAYS} days of {day}")

    def execution_day(self, now: datetime, lead_days: int = 0) -> date:
        """Return the execution date of a payment that the bank receives now, and needs business days for."""
        local = now.astimezone(self.zone)
        late = local.time() >= self.cut_off
        day = self.next_business_day(local.date() + timedelta(days=late))
        return self.add_business_days(day, lead_days)

    def has_passed(self, day: date, now: datetime) -> bool:
        return day < now.astimezone(self.zone).date()

    def add_business_days(self, day: date, count: int) -> date:
        """Return the business day that is so many business days after a day."""
        for _ in range(count):
            day = self.next_business_day(day + timedelta(days=1))
        return day

    def next_cut_off(self, now: datetime) -> datetime:
        return datetime.combine(self.execution_day(now), self.cut_off, self.zone)

    def end_of(self, day: date) -> datetime:
        return datetime.combine(day + timedelta(days=1), time(), self.zone)

    def business_seconds(self, since: datetime, until: datetime) -> float:
        """Return how much of a period falls on business days: Friday noon to Monday noon is one day."""
        seconds = 0.0
        start = since.astimezone(self.zone)
        while start < until:
            end = self.end_of(start.date())
            if self.is_business_day(start.date()):
                seconds += min(end, until).timestamp() - start.timestamp()
            start = end
        return seconds

    def business_days(self, after: date, before: date) -> Iterator[date]:
        """Yield the business days strictly between two days."""
        day = after + timedelta(days=1)
        while day < before:
            if self.is_business_day(day):
                yield day
            day += timedelta(days=1)


@dataclass(frozen=True, slots=True)
class StatementCalendar:
    """The days for which a bank issues statements.

    Args:
        holidays: as in `BankDays`.
        every_business_day: whether it also issues one for a day without entries.
    """

    holidays: Collection[date] | None
    every_business_day: bool

    @property
    def days(self) -> BankDays:
        """The business days. The bank's time zone and cut-off are not known here."""
        return BankDays(ZoneInfo("UTC"), time(), self.holidays)


def last_due(now: datetime, times: Collection[time], days: BankDays) -> datetime | None:
    """Return the latest past occurrence of any of `times` on a business day; None if none in 14 days."""
    local = now.astimezone(days.zone)
    for back in range(15):
        day = local.date() - timedelta(days=back)
        if not days.is_business_day(day):
            continue
        passed = [at for at in times if datetime.combine(day, at, days.zone) <= local]
        if passed:
            return datetime.combine(day, max(passed), days.zone)
    return None
