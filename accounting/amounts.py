"""
Amounts as operators read and type them.

`1050` is minor units, `10.50 EUR` is major units, and `10.50` is refused.
"""

import re
from dataclasses import dataclass
from typing import Final

from accounting.errors import BadUsage
from ledger.money import format_minor
from schemas.currencies import CURRENCY_DIGITS
from schemas.fields import MAX_AMOUNT_MINOR

AMOUNT_HELP: Final = "Major units with their currency ('10.50 EUR'), or minor units (1050)."

_MINOR: Final = re.compile(r"[+-]?[0-9][0-9_]{0,39}")
_MAJOR: Final = re.compile(r"([+-]?[0-9]{1,40})(?:\.([0-9]{1,40}))? *([A-Z]{3})")
_BARE_DECIMAL: Final = re.compile(r"([+-]?[0-9]{1,40})[.,]([0-9]{1,40})")


def money(amount_minor: int, currency: str) -> str:
    """Format an amount in major units with its currency, such as `12.50 EUR`."""
    return f"{format_minor(amount_minor, CURRENCY_DIGITS.get(currency, 0))} {currency}"


@dataclass(frozen=True, slots=True)
class Amount:
    """An amount as it was given; `currency` is None for a plain number of minor units."""

    minor: int
    currency: str | None = None

    def __str__(self) -> str:
        """Return the text that `parse_amount` reads."""
        return str(self.minor) if self.currency is None else money(self.minor, self.currency)

    def minor_in(self, currency: str) -> int:
        """
        Return the minor units of an amount that must be in this currency.

        Raises:
            BadUsage: the amount was given in another currency.
        """
        if self.currency is not None and self.currency != currency:
            raise BadUsage(f"the amount {self} must be in {currency}")
        return self.minor


class BareDecimal(ValueError):
    """A number with a point or comma and no currency, which could be major or minor units."""

    def __init__(self, whole: str, fraction: str, currency: str = "EUR") -> None:
        self.whole = whole
        self.fraction = fraction
        digits = CURRENCY_DIGITS[currency]
        if len(fraction) > digits:
            hint = f"{currency} has {digits} digits after the point"
        else:
            major = f"{whole}.{fraction} {currency}"
            amount_minor = int(whole + fraction.ljust(digits, "0"))
            hint = f"{major} is {amount_minor} or '{major}'"
        super().__init__(f"give whole minor units, or major units with their currency: {hint}")


def parse_amount(text: str, *, minimum: int = 1) -> Amount:
    """
    Parse an amount of at least `minimum` minor units.

    Raises:
        ValueError: it is malformed, ambiguous or out of range.
    """
    amount = _parse(text.strip())
    if not minimum <= amount.minor <= MAX_AMOUNT_MINOR:
        raise ValueError(f"an amount must be from {minimum} to {MAX_AMOUNT_MINOR} minor units")
    return amount


def _parse(text: str) -> Amount:
    if _MINOR.fullmatch(text):
        return Amount(int(text.replace("_", "")))
    if found := _BARE_DECIMAL.fullmatch(text):
        raise BareDecimal(found[1], found[2])
    found = _MAJOR.fullmatch(text)
    if found is None:
        raise ValueError("give minor units such as 1050, or major units such as '10.50 EUR'")
    whole, fraction, currency = found.groups(default="")
    digits = CURRENCY_DIGITS[check_currency(currency)]
    # Trailing zeros too: in `1.500 EUR` the point may be a thousands separator.
    if len(fraction) > digits:
        raise ValueError(f"{currency} has {digits} digits after the point")
    return Amount(int(whole + fraction.ljust(digits, "0")), currency)


def check_currency(code: str) -> str:
    """Return a valid ISO 4217 code; raise ValueError for anything else."""
    if code not in CURRENCY_DIGITS:
        raise ValueError("must be an ISO 4217 code such as EUR")
    return code


def common_currency(currency: str | None, *amounts: Amount | None) -> str | None:
    """
    Return the one currency given by `--currency` and the amounts; None if none of them gives a currency.

    Raises:
        BadUsage: they give different currencies.
    """
    currencies = {currency, *(amount.currency for amount in amounts if amount is not None)}
    codes = sorted(code for code in currencies if code is not None)
    if len(codes) > 1:
        raise BadUsage(f"--currency and all amounts must name one currency, not {' and '.join(codes)}")
    return codes[0] if codes else None


def required_currency(currency: str | None, *amounts: Amount | None) -> str:
    """
    Return the currency that `--currency` and the amounts name.

    Raises:
        BadUsage: no currency is named, or more than one.
    """
    found = common_currency(currency, *amounts)
    if found is None:
        raise BadUsage("an amount in minor units needs --currency")
    return found
