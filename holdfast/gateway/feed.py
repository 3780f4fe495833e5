"""
The feed: a shop's events in pages, for shops that poll.

Times and sequences are not in commit order, so the feed is ordered by the id of the writing transaction, and
ends before the oldest transaction that is still running.

A restored database hands out transaction ids again, and a dump changes them. So a cursor names the last event
served, and is trusted only while that event is stored unchanged: the database has then reached that id, and
can only assign higher ones. Otherwise the feed resumes from before the event's time, and repeats some events.
"""

from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Annotated, Final
from uuid import UUID

from pydantic import BaseModel, ConfigDict, Field
from sqlalchemy import Connection

from accounting.retention.horizon_store import Kind, find_archived_before
from holdfast.gateway import store
from holdfast.gateway.problems import invalid
from holdfast.gateway.store import START, Place
from infra.messaging.outbox import REPLY_ONLY_KEY, StoredEvent
from ledger.ids import ShopId
from schemas.questions import MAX_CURSOR_LENGTH
from workers.query.service.decisions import read_cursor, write_cursor
from workers.refusals import Refused

MAX_EVENTS: Final = 1_000
_MAX_DATA_BYTES: Final = 256 * 1024
# An event's time is the start of its transaction, so times and transaction ids differ in order by at most the
# length of a transaction. This is far longer.
_OVERLAP: Final = timedelta(hours=1)
_NEVER: Final = datetime.max.replace(tzinfo=UTC)
_XACT_IDS: Final = range(2**64)


class FeedQuery(BaseModel):
    """The feed's query parameters."""

    model_config = ConfigDict(frozen=True, extra="forbid", hide_input_in_errors=True)

    cursor: Annotated[
        str,
        Field(
            pattern=r"^[A-Za-z0-9_-]*$",
            max_length=MAX_CURSOR_LENGTH,
            description="The previous page's `next`. Omit it to start with the shop's first event.",
        ),
    ] = ""
    limit: Annotated[int, Field(ge=1, le=MAX_EVENTS, description="The most events in the page.")] = 100
    facts_only: Annotated[bool, Field(description="Leave out the events that are `reply_only`.")] = False


@dataclass(frozen=True, slots=True)
class Page:
    """`complete_from` is set once retention has archived earlier events."""

    events: list[StoredEvent]
    next: str
    has_more: bool
    complete_from: datetime | None


def read_page(connection: Connection, shop_id: ShopId, query: FeedQuery) -> Page:
    """
    Return the events after the query's cursor.

    Raises:
        Problem: the cursor is not one of this shop's feed.
    """
    last = after = _read_place(query.cursor, shop_id) if query.cursor else START
    store.plan_by_index(connection)
    if last != START and not store.is_in_place(connection, shop_id, last):
        after = store.find_place_before(connection, shop_id, last.occurred_at - _OVERLAP)
    found = store.read_feed(connection, shop_id, after, limit=query.limit + 1)
    events: list[StoredEvent] = []
    size = 0
    for place, event in found[: query.limit]:
        if size > _MAX_DATA_BYTES:
            break
        events.append(event)
        last = place
        size += len(event.data)
    cursor = write_cursor(last.occurred_at, (shop_id, str(last.xact), last.event_id.hex))
    wanted = [event for event in events if not (query.facts_only and REPLY_ONLY_KEY in event.data)]
    return Page(wanted, cursor, len(found) > len(events), find_archived_before(connection, Kind.EVENTS))


def _read_place(text: str, shop_id: ShopId) -> Place:
    problem = invalid("cursor: is not the `next` of a page of this shop's feed")
    cursor = read_cursor(text, parts=3, now=_NEVER)
    if isinstance(cursor, Refused) or cursor.after[0] != shop_id or cursor.as_of < START.occurred_at:
        raise problem
    try:
        place = Place(int(cursor.after[1]), UUID(cursor.after[2]), cursor.as_of.astimezone(UTC))
    except ValueError, OverflowError:
        raise problem from None
    if place.xact not in _XACT_IDS:
        raise problem
    return place
