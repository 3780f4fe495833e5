"""Finds the orders whose payment references a transfer quotes, anywhere in its text."""

import re
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from sqlalchemy import Connection, text

from accounting.facts import is_unpaid_sql
from infra.postgres.references import payments_by_reference_sql
from ledger.ids import OrderId, ShopId
from ledger.references import comparable

# A reference starts and ends where a run of letters or of digits does, so `A-10` is not found in `A-100`.
_RUN: Final = re.compile(r"[0-9]+|[^\W\d_]+")
# A shorter one, such as `77`, would be found in unrelated texts.
_SHORTEST: Final = 4
_LONGEST: Final = 64
_ORDERS: Final = payments_by_reference_sql(
    "CAST(:references AS text[])",
    f"""shop_id, order_id, bank_reference, amount_minor, currency,
       {is_unpaid_sql("payments")} AS is_unpaid""",
)


@dataclass(frozen=True, slots=True)
class QuotedOrder:
    """An order that an entry quotes; `amount` is in minor units. A cancelled order is not `is_unpaid`."""

    shop: ShopId
    order: OrderId
    reference: str
    amount: int
    currency: str
    is_unpaid: bool


def find_quoted_orders(connection: Connection, entries: Sequence[Sequence[str]]) -> list[list[QuotedOrder]]:
    """Return, for the texts of each entry, the orders that they quote, in the order of quotation."""
    spans_by_entry = []
    references: set[str] = set()
    for texts in entries:
        spans_by_text = [_spans(quoted) for quoted in texts]
        spans_by_entry.append(spans_by_text)
        references.update(reference for spans in spans_by_text for reference in spans.values())
    orders: dict[str, list[QuotedOrder]] = {}
    for row in connection.execute(text(_ORDERS), {"references": [*references]}):
        order = QuotedOrder(
            shop=row.shop_id,
            order=row.order_id,
            reference=row.bank_reference,
            amount=row.amount_minor,
            currency=row.currency,
            is_unpaid=row.is_unpaid,
        )
        orders.setdefault(comparable(row.bank_reference), []).append(order)
    orders_by_entry = []
    for spans_by_text in spans_by_entry:
        matches = [order for spans in spans_by_text for order in _longest_matches(spans, orders)]
        orders_by_entry.append([*dict.fromkeys(matches)])
    return orders_by_entry


def _spans(quoted: str) -> dict[tuple[int, int], str]:
    """Return each part of a text that could be a reference, normalised, by its start and end."""
    runs = [*_RUN.finditer(quoted)]
    spans = {}
    for index, first in enumerate(runs):
        for last in runs[index:]:
            reference = comparable(quoted[first.start() : last.end()])
            if len(reference) > _LONGEST:
                break
            if len(reference) >= _SHORTEST:
                spans[first.start(), last.end()] = reference
    return spans


def _longest_matches(
    spans: dict[tuple[int, int], str], orders: dict[str, list[QuotedOrder]]
) -> list[QuotedOrder]:
    """Leave out a reference that is only part of another: `INV-1` in `INV-1-2`."""
    found = [span for span, reference in spans.items() if reference in orders]
    matches = []
    for start, end in found:
        others = (span for span in found if span != (start, end))
        if not any(other_start <= start and end <= other_end for other_start, other_end in others):
            matches += orders[spans[start, end]]
    return matches
