"""The fast reader of `order.paid`: msgspec decodes, and each check runs once over many events.

The slow reader (`envelope.parse_message`, then `inbound.validate_data`) explains what is wrong with a
message. This one returns only messages that are certainly valid and leaves all others to it.

The Pydantic model remains the definition and the only source of error messages, which msgspec reports less
precisely. Add a new optional field to `FastOrder` as `None`: an order that has it then takes the slow
reader. Tests check that both readers have the same fields, values and content hashes.
"""

import hashlib
import re
from collections.abc import Sequence
from datetime import datetime
from typing import Annotated, Final, Literal

from msgspec import Meta, MsgspecError, Struct
from msgspec.json import Decoder, Encoder

from schemas.currencies import CURRENCY_DIGITS
from schemas.envelope import (
    BATCH_CONTENT_TYPE,
    MAX_BATCH_EVENTS,
    MAX_BODY_BYTES,
    MAX_EVENT_BYTES,
    SINGLE_CONTENT_TYPE,
    Envelope,
)
from schemas.fields import (
    BANK_REFERENCE_PATTERN,
    EXTERNAL_ID_PATTERN,
    MAX_AMOUNT_MINOR,
    MAX_PROTECTION_DAYS,
    MAX_SPLITS,
    MIN_PROTECTION_DAYS,
    OWNER_ID_PATTERN,
    RFC_3339_PATTERN,
    instants_of,
    unanchored,
)
from schemas.order_paid import OrderPaid

# Number of JSON strings (names and text values) in an event with exactly the required attributes and fields.
_STRINGS: Final = 9 + 12
_SPLIT_STRINGS: Final = 3
# A valid event whose runs of white space are all shorter than this is far below the event size limit.
_LONG_GAP = re.compile(rb"[ \t\n\r]{16}")

_TYPE: Final = OrderPaid.TYPE
_HASHED_BEFORE: Final = _TYPE.encode() + b"\n"

_Amount = Annotated[int, Meta(ge=1, le=MAX_AMOUNT_MINOR)]
_Days = Annotated[int, Meta(ge=MIN_PROTECTION_DAYS, le=MAX_PROTECTION_DAYS)]


class FastSplit(Struct, frozen=True, forbid_unknown_fields=True, gc=False):
    """The fields of `order_paid.Split`."""

    seller_id: str
    amount: _Amount


class _Order(Struct, frozen=True, forbid_unknown_fields=True, gc=False):
    """`data` as decoded from the message; its strings are not validated yet."""

    order_id: str
    buyer_id: str
    amount: _Amount
    currency: str
    paid_at: str
    bank_reference: str
    splits: Annotated[tuple[FastSplit, ...], Meta(min_length=1, max_length=MAX_SPLITS)]
    protection_days: _Days | None = None


class _Event(Struct, frozen=True, forbid_unknown_fields=True, gc=False):
    specversion: Literal["1.0"]
    id: str
    source: str
    type: Literal["order.paid"]
    data: _Order
    time: str | None = None
    datacontenttype: Literal["application/json"] | None = None


class FastOrder(Struct, frozen=True, omit_defaults=True, gc=False):
    """`OrderPaid` as the fast reader returns it: the same names, values and hash."""

    order_id: str
    buyer_id: str
    amount: int
    currency: str
    paid_at: datetime
    bank_reference: str
    splits: tuple[FastSplit, ...]
    protection_days: int | None = None
    # Never set: an order with one of these goes through the slow reader.
    provider: None = None
    provider_reference: None = None

    def content_hash(self) -> bytes:
        """Return the same SHA-256 as `OrderPaid.content_hash`, from the same canonical JSON."""
        return hashlib.sha256(_HASHED_BEFORE + _CANONICAL.encode(self)).digest()

    def splits_json(self) -> str:
        """Serialize the splits as compact JSON, exactly as `OrderPaid.splits_json` does."""
        return _CANONICAL.encode(self.splits).decode()


_CANONICAL = Encoder()
_SINGLE = Decoder(_Event)
_BATCH = Decoder(Annotated[list[_Event], Meta(min_length=1, max_length=MAX_BATCH_EVENTS)])

_UNREADABLE: Final = (MsgspecError, ValueError, RecursionError)


class _Form:
    """A regular expression that validates many strings at once, by joining them into one match."""

    def __init__(self, pattern: str) -> None:
        # Not possessive, though that is faster: Python 3.11.2 then accepts a last text that is cut short.
        self._lines = re.compile(f"{pattern}(?:\n{pattern})*")

    def fits(self, texts: Sequence[str]) -> bool:
        lines = "\n".join(texts)
        # No pattern allows a line feed, so a text that holds one would pass as two.
        return lines.count("\n") == len(texts) - 1 and self._lines.fullmatch(lines) is not None


_SOURCES = _Form("/shops/" + unanchored(OWNER_ID_PATTERN))
_IDS = _Form(unanchored(EXTERNAL_ID_PATTERN))
_REFERENCES = _Form(unanchored(BANK_REFERENCE_PATTERN))
_TIMES = _Form(RFC_3339_PATTERN)


class OrdersRead(Struct, frozen=True, gc=False):
    """The envelopes of a parsed `order.paid` message and their orders; the envelopes' `data` is None."""

    envelopes: list[Envelope]
    orders: list[FastOrder]


def read_orders_paid(body: bytes, content_type: str | None) -> OrdersRead | None:
    """Return the events of a certainly valid `order.paid` message, single or batch; else None."""
    events: Sequence[_Event]
    try:
        if content_type == SINGLE_CONTENT_TYPE and len(body) <= MAX_EVENT_BYTES:
            events = (_SINGLE.decode(body),)
        elif content_type == BATCH_CONTENT_TYPE and len(body) <= MAX_BODY_BYTES:
            if len(body) > MAX_EVENT_BYTES and _LONG_GAP.search(body):
                return None
            events = _BATCH.decode(body)
        else:
            return None
    except _UNREADABLE:
        return None
    return _values_of(events, body) if len({event.source for event in events}) == 1 else None


def _values_of(events: Sequence[_Event], body: bytes) -> OrdersRead | None:
    """Validate one sender's decoded events; return their envelopes and orders, or None if any is invalid."""
    orders = [event.data for event in events]
    splits = [order.splits for order in orders]
    event_ids = [event.id for event in events]
    source = events[0].source
    currencies = [order.currency for order in orders]
    order_ids = [order.order_id for order in orders]
    buyer_ids = [order.buyer_id for order in orders]
    seller_ids = [split.seller_id for of_order in splits for split in of_order]
    references = [order.bank_reference for order in orders]
    amounts = [order.amount for order in orders]
    days = [order.protection_days for order in orders]
    event_times = [event.time for event in events if event.time is not None]
    times = [order.paid_at for order in orders]
    # An event's time is often its order's, and is checked only once then.
    times += set(event_times).difference(times)
    # msgspec keeps the last value of a duplicate field. A duplicate adds quotes to the body and nothing
    # removes any, so count the strings that the decoded fields account for. A null field is not counted, or
    # it could hide a duplicate.
    strings = (
        _STRINGS * len(events)
        + _SPLIT_STRINGS * len(seller_ids)
        + 2 * len(event_times)
        + 2 * len([event for event in events if event.datacontenttype is not None])
        + (len(days) - days.count(None))
    )
    if not (
        body.count(b'"') == 2 * strings
        and CURRENCY_DIGITS.keys() >= set(currencies)
        and _SOURCES.fits([source])
        and _IDS.fits(event_ids + order_ids + buyer_ids + seller_ids)
        and _REFERENCES.fits(references)
        and _TIMES.fits(times)
        and amounts == [parts[0].amount if len(parts) == 1 else _total_of(parts) for parts in splits]
    ):
        return None
    try:
        paid_at = instants_of(times)[: len(orders)]
    except ValueError, OverflowError:
        return None
    return OrdersRead(
        [Envelope(event_id, source, _TYPE, None) for event_id in event_ids],
        list(
            map(
                FastOrder,
                order_ids,
                buyer_ids,
                amounts,
                currencies,
                paid_at,
                references,
                splits,
                days,
                strict=True,
            )
        ),
    )


def _total_of(splits: Sequence[FastSplit]) -> int | None:
    """Return the sum of an order's splits; None if a seller appears twice."""
    by_seller = {split.seller_id: split.amount for split in splits}
    return sum(by_seller.values()) if len(by_seller) == len(splits) else None
