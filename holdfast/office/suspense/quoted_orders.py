"""
Finds the orders whose payment references or ids a transfer quotes. It cannot pay a card order.

Operators see these orders first: "Bestellung o-107" suggests order o-107. An id that is a bare number counts
only if the amount is the order's. Other orders of the same amount are suggested only if the text quotes none.
"""

import re
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, Final, NamedTuple

from sqlalchemy import Connection, Row, text

from accounting.facts import is_unpaid_sql
from infra.postgres.lookups import FENCE
from infra.postgres.references import payments_by_reference_sql
from ledger.ids import OrderId, ShopId
from ledger.references import comparable

# Parts of a text, by their start and end.
_Spans = dict[tuple[int, int], str]

# A reference starts and ends where a run of letters or of digits does, so `A-10` is not found in `A-100`.
_RUN: Final = re.compile(r"[0-9]+|[^\W\d_]+")
# A shorter one, such as `77`, would be found in unrelated texts.
_SHORTEST: Final = 4
_LONGEST: Final = 64
_COLUMNS: Final = f"""shop_id, order_id, bank_reference, amount_minor, currency,
    {is_unpaid_sql("payments")} AS is_unpaid, provider IS NOT NULL AS is_card"""
_ORDERS: Final = payments_by_reference_sql(
    "CAST(:references AS text[])",
    _COLUMNS,
)
# An id starts and ends where a word does, so `o-10` is found in `Nr.o-10,` but not in `o-107`.
_WORD: Final = re.compile(r"[A-Za-z0-9]+")
_MOST_WORDS: Final = 6
_ORDERS_BY_ID: Final = f"""
    SELECT found.* FROM shops CROSS JOIN LATERAL (
        SELECT {_COLUMNS} FROM payments
        WHERE shop_id = shops.shop_id AND order_id = ANY(CAST(:ids AS text[])) AND state = 'received' {FENCE}
    ) AS found
    ORDER BY shop_id
"""


@dataclass(frozen=True, slots=True)
class QuotedOrder:
    """An order that an entry quotes; `amount` is in minor units. A cancelled order is not `is_unpaid`."""

    shop: ShopId
    order: OrderId
    # What the entry quotes: the payment reference, or else the id.
    reference: str
    amount: int
    currency: str
    is_unpaid: bool


class QuotingEntry(NamedTuple):
    """An entry's texts, and its amount in minor units."""

    texts: Sequence[str]
    amount_minor: int


def find_quoted_orders(connection: Connection, entries: Sequence[QuotingEntry]) -> list[list[QuotedOrder]]:
    """Return the orders that each entry quotes: those by reference and then those by id, as they appear."""
    references = [[_spans(quoted) for quoted in entry.texts] for entry in entries]
    by_reference: dict[str, list[QuotedOrder]] = {}
    for row in connection.execute(text(_ORDERS), {"references": _values(references)}):
        if not row.is_card:
            by_reference.setdefault(comparable(row.bank_reference), []).append(
                _order(row, row.bank_reference)
            )
    ids = [[_id_spans(quoted) for quoted in entry.texts] for entry in entries]
    by_id = _find_by_id(connection, _values(ids))
    orders_by_entry = []
    for entry, reference_spans, id_spans in zip(entries, references, ids, strict=True):
        referenced = [order for spans in reference_spans for order in _longest_matches(spans, by_reference)]
        named = [
            order
            for spans in id_spans
            for order in _longest_matches(_in_lower_case(spans), by_id)
            # A bare number may be a date or a customer's number.
            if not order.order.isdigit() or order.amount == entry.amount_minor
        ]
        found: dict[tuple[ShopId, OrderId], QuotedOrder] = {}
        for order in (*referenced, *named):
            found.setdefault((order.shop, order.order), order)
        orders_by_entry.append([*found.values()])
    return orders_by_entry


def _values(entries: Sequence[Sequence[_Spans]]) -> list[str]:
    return [*{value for texts in entries for spans in texts for value in spans.values()}]


def _order(row: Row[Any], quoted_as: str) -> QuotedOrder:
    return QuotedOrder(
        shop=row.shop_id,
        order=row.order_id,
        reference=quoted_as,
        amount=row.amount_minor,
        currency=row.currency,
        is_unpaid=row.is_unpaid,
    )


def _find_by_id(connection: Connection, ids: Sequence[str]) -> dict[str, list[QuotedOrder]]:
    """Return orders by their ids in lower case. Banks and buyers change the case."""
    spellings = {spelling for id_ in ids for spelling in (id_, id_.lower(), id_.upper())}
    orders: dict[str, list[QuotedOrder]] = {}
    for row in connection.execute(text(_ORDERS_BY_ID), {"ids": [*spellings]}) if spellings else ():
        if not row.is_card:
            orders.setdefault(row.order_id.lower(), []).append(_order(row, row.order_id))
    return orders


def _id_spans(quoted: str) -> _Spans:
    """Return each part of a text that could be an order's id: it has a digit, and no space."""
    words = [*_WORD.finditer(quoted)]
    spans = {}
    for index, first in enumerate(words):
        for last in words[index : index + _MOST_WORDS]:
            part = quoted[first.start() : last.end()]
            if len(part.split()) > 1:
                break
            if any(character.isdigit() for character in part):
                spans[first.start(), last.end()] = part
    return spans


def _in_lower_case(spans: _Spans) -> _Spans:
    return {span: part.lower() for span, part in spans.items()}


def _spans(quoted: str) -> _Spans:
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


def _longest_matches(spans: _Spans, orders: dict[str, list[QuotedOrder]]) -> list[QuotedOrder]:
    """Leave out a reference that is only part of another: `INV-1` in `INV-1-2`."""
    found = [span for span, reference in spans.items() if reference in orders]
    matches = []
    for start, end in found:
        others = (span for span in found if span != (start, end))
        if not any(other_start <= start and end <= other_end for other_start, other_end in others):
            matches += orders[spans[start, end]]
    return matches
