"""Pure rules for when a payment that the bank has accepted, and never made, may be given up."""

from datetime import date, timedelta
from typing import Final

from banks.calendars import BankDays

WAITING_BUSINESS_DAYS: Final = 3


def first_day_to_cancel(days: BankDays, *, execution_day: date, handed_over_on: date) -> date:
    """Return the day from which operators may cancel an accepted payment.

    A file is handed over on Friday, for execution on Monday. Tuesday, Wednesday and Thursday must pass, so
    its payments can be cancelled from Friday.
    """
    last_waiting_day = days.add_business_days(max(execution_day, handed_over_on), WAITING_BUSINESS_DAYS)
    return last_waiting_day + timedelta(days=1)
