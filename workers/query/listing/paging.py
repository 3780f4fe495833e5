"""Paging by key: a page starts after the last row of the page before, so deep pages cost no more."""

import base64
import json
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from typing import Any, Final

from sqlalchemy import ColumnElement, Connection, RowMapping, Select, Text, cast, literal, text, tuple_

PAGE_SIZE: Final = 50


class BadCursor(ValueError):
    """The cursor is not the `next` of a page of this list."""


@dataclass(frozen=True, slots=True)
class Page[Item]:
    """Some items of a list; `next` is the cursor of the following page, if there is one."""

    items: Sequence[Item]
    next: str | None = None


def plan_for_pages(connection: Connection) -> None:
    """Use no parallel workers in this transaction: starting them takes longer than a page's queries do."""
    connection.execute(text("SET LOCAL max_parallel_workers_per_gather = 0"))


def write_key(values: Iterable[object]) -> str:
    """Encode a row's key as a cursor."""
    return base64.urlsafe_b64encode(json.dumps([*map(str, values)]).encode()).decode()


def read_key(cursor: str, parts: int) -> list[str]:
    """
    Decode a cursor.

    Raises:
        BadCursor: it is not a key of that many parts.
    """
    try:
        values = json.loads(base64.b64decode(cursor, altchars=b"-_", ignorechars=b""))
    except ValueError, RecursionError:
        raise BadCursor from None
    is_key = isinstance(values, list) and len(values) == parts
    if not is_key or not all(isinstance(part, str) and _is_storable(part) for part in values):
        raise BadCursor
    return list(values)


def _is_storable(value: str) -> bool:
    return "\0" not in value and value.encode(errors="replace").decode() == value


def follows(
    keys: Sequence[ColumnElement[Any]], cursor: str, *, descending: bool = False
) -> ColumnElement[bool]:
    """Return the condition for the rows after a cursor, in the order of `keys`."""
    values = read_key(cursor, len(keys))
    last = tuple_(*(cast(literal(value, Text), key.type) for key, value in zip(keys, values, strict=True)))
    return tuple_(*keys) < last if descending else tuple_(*keys) > last


def page_of[Item](items: Sequence[Item], key: Callable[[Item], Iterable[object]], size: int) -> Page[Item]:
    """Build a page from a query limited to `size + 1` items; the extra item shows that a next page exists."""
    return Page(items[:size], write_key(key(items[size - 1])) if len(items) > size else None)


def read_page(
    connection: Connection,
    query: Select[*tuple[Any, ...]],
    keys: Sequence[str],
    after: str | None,
    *,
    descending: bool = False,
    size: int = PAGE_SIZE,
) -> Page[RowMapping]:
    """Read a page of a query, ordered by the selected columns `keys`, which together are unique."""
    columns = [query.selected_columns[key] for key in keys]
    if after:
        query = query.where(follows(columns, after, descending=descending))
    query = query.order_by(*(column.desc() if descending else column for column in columns))
    rows = connection.execute(query.limit(size + 1)).mappings().all()
    return page_of(rows, lambda row: [row[key] for key in keys], size)
