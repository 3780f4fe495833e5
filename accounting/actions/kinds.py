"""
The declaration of an operator action. Each noun lists its own in `holdfast/office/NOUN/actions.py`.

A row stores only the name, the subject as text, and the details. Everything else follows from the name, so a
declaration stays for as long as any database may have such a row.
"""

from collections.abc import Callable, Mapping
from dataclasses import KW_ONLY, dataclass, field
from enum import Enum, auto
from typing import Any

from accounting.amounts import money

Details = Mapping[str, Any]


class SubjectKind(Enum):
    """What an action's subject names. The text does not tell: a seller and an order may have the same id."""

    SHOP = auto()
    """`SHOP`, or words such as `all shops`."""
    SELLER = auto()
    """`SHOP/SELLER`."""
    ORDER = auto()
    """`SHOP/ORDER`."""
    REFUND = auto()
    """`SHOP/REFUND` or `SHOP/DISPUTE`. The detail `order`, if there is one, names its order."""
    WITHDRAWAL = auto()
    """`SHOP/WITHDRAWAL`."""
    SHOP_PAYOUT = auto()
    """`SHOP/REFERENCE`."""
    WITHDRAWAL_LIMITS = auto()
    """`shop SHOP as a whole`, `each seller of SHOP` or `seller SHOP/SELLER`."""
    BANK = auto()
    ENTRY = auto()
    """`BANK/ENTRY`."""
    BANK_FILE = auto()
    PROVIDER = auto()
    SETTLEMENT = auto()
    """`PROVIDER/SETTLEMENT`, followed by `/LINE` for one of its lines."""
    MESSAGE = auto()
    """The id of a quarantine record."""
    OPERATOR = auto()
    PROPOSAL = auto()
    """`proposal N`."""
    INSTALLATION = auto()
    """Anything that has no history of its own, such as the database or a key of Holdfast."""


@dataclass(frozen=True, slots=True, eq=False)
class ActionKind:
    """A kind of operator action, and how people read its details."""

    name: str
    """The stored name, in the past tense. It never changes."""
    subject: SubjectKind
    label: str
    _: KW_ONLY
    amounts: tuple[str, ...] = ()
    """The details, at any depth, that are minor units of `currency`, or map sellers to minor units."""
    rates: Mapping[str, str] = field(default_factory=dict)
    """The details, at any depth, that are basis points, each with the name of its percentage."""
    meanings: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
    """By detail, the words for stored values that do not explain themselves."""
    internal_ids: tuple[str, ...] = ()
    """The details that only Holdfast reads, which the console leaves out."""
    random_ids: tuple[str, ...] = ()
    """The details that each run draws anew, so that they differ from the proposal's."""
    unlisted: tuple[str, ...] = ()
    """The details that are too long for a line. They are neither shown nor compared with the proposal's."""
    shop_detail: tuple[str, ...] = ()
    """The path of a detail that names a shop, in whose history the action belongs as well."""
    describe: Callable[[str, Details], Details] | None = None
    """Rewrites the details for people, given the subject, where the fields above do not suffice."""

    def format(self, subject: str, details: Details) -> dict[str, Any]:
        """Return the details as people read them."""
        if self.describe is not None:
            details = self.describe(subject, details)
        listed = {name: value for name, value in details.items() if name not in self.unlisted}
        return self.format_values(listed, details.get("currency"))

    def format_values(self, values: Details, currency: str | None = None) -> dict[str, Any]:
        """Format the amounts, rates and meanings among some details. Without a currency, amounts stay."""
        formatted: dict[str, Any] = {}
        for name, value in values.items():
            if name in self.amounts and currency is not None:
                formatted[name] = format_amount(value, currency)
            elif name in self.rates and isinstance(value, int):
                formatted[self.rates[name]] = f"{value / 100:g}%"
            elif name in self.meanings:
                formatted[name] = self.meanings[name].get(value, value)
            elif isinstance(value, Mapping):
                formatted[name] = self.format_values(value, currency)
            else:
                formatted[name] = value
        return formatted


def format_amount(value: object, currency: str) -> object:
    """Format minor units, or each of a mapping of them. Anything else, such as None, is returned as it is."""
    if isinstance(value, Mapping):
        return {name: format_amount(part, currency) for name, part in value.items()}
    return money(value, currency) if type(value) is int else value
