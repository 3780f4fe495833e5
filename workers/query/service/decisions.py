"""Pure rules for shops' requests (`Question`): rate limits, page sizes and cursors."""

import base64
from collections.abc import Iterable, Sequence
from datetime import datetime, timedelta
from typing import Final

from msgspec import DecodeError, Struct
from msgspec.json import decode, encode
from pydantic import BaseModel

from schemas.reasons import Reason
from workers.refusals import Refused

MAX_ITEMS: Final = 256
# Out of 48 KiB; the rest is for the fields around the items.
_MAX_ITEM_BYTES: Final = 45 * 1024
# Re-publishing this many events costs as much as answering one request.
_EVENTS_PER_REQUEST: Final = 256


class Allowance(Struct, frozen=True):
    """A shop's token bucket: the requests left at time `at`; negative after an expensive request."""

    questions: float
    at: datetime


def allow(before: Allowance | None, *, per_minute: int, asked: int, now: datetime) -> tuple[int, Allowance]:
    """Apply a token bucket that refills in a minute; return how many requests pass, and its new state."""
    tokens = float(per_minute)
    if before is not None:
        seconds = max(0.0, (now - before.at).total_seconds())
        tokens = min(tokens, before.questions + seconds * per_minute / 60)
    whole_tokens = max(0, int(tokens))
    allowed = min(asked, whole_tokens)
    return allowed, Allowance(tokens - allowed, now)


def cost_of_repeating(events: int) -> int:
    """Return the extra cost, in requests, of re-publishing this many events."""
    return events // _EVENTS_PER_REQUEST


def count_fitting(groups: Sequence[Sequence[BaseModel]]) -> int:
    """Return how many whole groups of items fit on a page; the first is included even if it is too large."""
    items = size = 0
    for number, group in enumerate(groups):
        items += len(group)
        size += sum(len(item.model_dump_json(exclude_none=True).encode()) + 1 for item in group)
        if number and (items > MAX_ITEMS or size > _MAX_ITEM_BYTES):
            return number
    return len(groups)


class Cursor(Struct, frozen=True, array_like=True):
    """The end of a page: the `as_of` time shared by all pages, and the key of the last item."""

    as_of: datetime
    after: tuple[str, ...]


def write_cursor(as_of: datetime, after: Iterable[str]) -> str:
    """Encode the cursor that a shop sends back for the next page."""
    return base64.urlsafe_b64encode(encode(Cursor(as_of, tuple(after))), padded=False).decode()


def read_cursor(text: str, *, parts: int, now: datetime) -> Cursor | Refused:
    """Decode a cursor. A cursor holds no secret and grants no access that its shop lacks."""
    try:
        cursor = decode(base64.b64decode(text, altchars=b"-_", padded=False, ignorechars=b""), type=Cursor)
    except ValueError, DecodeError:
        return BAD_CURSOR
    if len(cursor.after) != parts or cursor.as_of.tzinfo is None or cursor.as_of > now:
        return BAD_CURSOR
    return BAD_CURSOR if any("\0" in part for part in cursor.after) else cursor


BAD_CURSOR: Final = Refused(Reason.INVALID_DATA, "cursor: is not the `next` of an answer to this query")
TOO_MANY: Final = Refused(Reason.TOO_MANY, "the shop's query rate limit is exceeded; try again in a minute")


def validate_moment(field: str, moment: datetime, now: datetime) -> Refused | None:
    """Refuse a time in the future."""
    return Refused(Reason.INVALID_DATA, f"{field}: is in the future") if moment > now else None


def newest_settled(
    samples: Iterable[tuple[datetime, frozenset[str]]], running: frozenset[str]
) -> datetime | None:
    """
    Return the latest sampled time whose then-running transactions have all ended; None if there is none.

    `samples` holds times, oldest first, each with the transactions running right after that time. `running`
    holds the transactions running now.
    """
    return max((at for at, ran in samples if ran.isdisjoint(running)), default=None)


# How long samples of running transactions, and the positions noted with them, are kept.
SAMPLES_KEPT: Final = timedelta(minutes=10)
