"""The protection period: how many days an order is held, and when they end."""

from datetime import datetime, timedelta
from enum import StrEnum

# The most that a shop's --postpone-days can be.
MAX_POSTPONE_DAYS = 730
# Those of a new shop whose period starts at delivery.
DEFAULT_POSTPONE_DAYS = 60


class PeriodStart(StrEnum):
    """When a shop's protection periods start: when the order is held, funded or delivered."""

    PAYMENT = "payment"
    FUNDING = "funding"
    DELIVERY = "delivery"


def choose_days(*, shop_days: int, asked_days: int | None) -> int:
    """Return an order's protection days, or the shop's default if it has none. The schemas allow 3 to 7."""
    return asked_days or shop_days


def ends_at(held_at: datetime, days: int, *, day_seconds: int) -> datetime:
    """Return the end of a period, counted in seconds, not calendar days: no time zone can shorten it."""
    return held_at + timedelta(seconds=days * day_seconds)
