"""Whether a verdict's times are acceptable: pure rules."""

from datetime import datetime, timedelta
from typing import Final

# A verdict dated far ahead would outrank every verdict until then.
MAX_AHEAD: Final = timedelta(minutes=5)


def find_time_problem(*, decided_at: datetime, valid_until: datetime | None, now: datetime) -> str | None:
    """Return what is wrong with a verdict's times, naming the field; None if nothing is."""
    if decided_at > now + MAX_AHEAD:
        return f"decided_at: more than {MAX_AHEAD.seconds // 60} minutes in the future"
    if valid_until is not None and valid_until <= decided_at:
        return "valid_until: not later than decided_at"
    return None
