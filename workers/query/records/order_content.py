"""What a shop has reported of an order, as every reader shows it."""

from dataclasses import MISSING, dataclass, fields
from datetime import datetime
from typing import Final


@dataclass(frozen=True, slots=True, kw_only=True)
class OrderContent:
    """
    The fields of `order.paid` but its id and splits; each is the column of `payments` of its name.

    `protection_days` is the period that applies, whether the order or the shop's terms gave it.
    """

    buyer_id: str
    amount_minor: int
    currency: str
    bank_reference: str
    protection_days: int
    paid_at: datetime
    provider: str | None = None
    provider_reference: str | None = None


REQUIRED_CONTENT: Final = tuple(field.name for field in fields(OrderContent) if field.default is MISSING)
OPTIONAL_CONTENT: Final = tuple(field.name for field in fields(OrderContent) if field.default is not MISSING)


def content_sql(payment: str) -> str:
    """SQL for the columns of a payment that fill an `OrderContent`."""
    return ", ".join(f"{payment}.{field.name}" for field in fields(OrderContent))
