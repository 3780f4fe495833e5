"""Parses and formats the amounts, dates and timestamps in bank files."""

import re
from datetime import UTC, date, datetime, time, tzinfo

from schemas.currencies import CURRENCY_DIGITS
from schemas.fields import MAX_AMOUNT_MINOR

_AMOUNT = re.compile(r"\+?(\d{0,18})(?:\.(\d{0,10}))?\Z", re.ASCII)
_NOON = time(12, tzinfo=UTC)
_DOTTED = re.compile(r"(\d{1,2})\.(\d{1,2})\.(\d{4})(?!\d)", re.ASCII)
_DAY_BOUNDARIES = ("00:00:00", "23:59:59")


class WrongAmount(ValueError):
    """The text is not a valid amount in that currency."""


def minor_units(text: str, currency: str) -> int:
    """Return an amount in minor units; more decimals than the currency has must be zeros.

    Raises:
        WrongAmount: the currency or the amount is invalid, or the amount is too large.
    """
    digits = CURRENCY_DIGITS.get(currency)
    if digits is None:
        raise WrongAmount(f"{currency or 'a missing currency'} is not a currency with a minor unit")
    found = _AMOUNT.match(text)
    whole, fraction = (found[1], found[2] or "") if found else ("", "")
    if not whole + fraction:
        raise WrongAmount(f"{text!r} is not an amount")
    if fraction[digits:].strip("0"):
        raise WrongAmount(f"{text} {currency} has a fraction of a minor unit")
    amount = int((whole or "0") + fraction[:digits].ljust(digits, "0"))
    if amount > MAX_AMOUNT_MINOR:
        raise WrongAmount(f"{text} {currency} exceeds the largest amount that can be booked")
    return amount


def decimal_text(amount_minor: int, currency: str) -> str:
    """Write minor units as a decimal number."""
    digits = CURRENCY_DIGITS[currency]
    if not digits:
        return str(amount_minor)
    whole, fraction = divmod(abs(amount_minor), 10**digits)
    return f"{'-' if amount_minor < 0 else ''}{whole}.{fraction:0{digits}d}"


def day_of(text: str) -> date | None:
    """Return the date part of a date or timestamp as the bank wrote it, without time zone conversion."""
    try:
        return date.fromisoformat(text[:10])
    except ValueError:
        return None


def in_zone(text: str, zone: tzinfo | None) -> str:
    """
    Rewrite a date or timestamp as ISO 8601 in the bank's time zone; return any other text unchanged.

    The first and last second of a day stay as written: banks use them to name that day, with any offset.
    """
    if dotted := _DOTTED.match(text):
        return f"{dotted[3]}-{dotted[2]:0>2}-{dotted[1]:0>2}"
    if zone is None or text[10:11] not in ("T", " ") or text[11:19] in _DAY_BOUNDARIES:
        return text
    try:
        instant = datetime.fromisoformat(text)
        return text if instant.utcoffset() is None else instant.astimezone(zone).isoformat()
    except ValueError, OverflowError:
        return text


def local_time(text: str, zone: tzinfo | None) -> datetime | None:
    """Return a timestamp as the bank's clock shows it, and a date as its midnight; None for other text."""
    local = in_zone(text, zone)
    try:
        return datetime.fromisoformat(local[:19] if local[10:11] in ("T", " ") else local[:10]).replace(
            tzinfo=None
        )
    except ValueError:
        return None


def booked_at(day: date, written: str) -> datetime:
    """Return an entry's booking time: the bank's timestamp if it is on `day` in UTC, otherwise noon UTC.

    The result's UTC date is always the booking day, so the entry is never attributed to another day.
    """
    try:
        instant = datetime.fromisoformat(written)
        if instant.utcoffset() is not None:
            instant = instant.astimezone(UTC)
            if instant.date() == day:
                return instant.replace(microsecond=0)
    except ValueError, OverflowError:
        # No timestamp, or one out of range, such as midnight of year 1 in another time zone.
        pass
    return datetime.combine(day, _NOON)
