"""
Lists of orders, withdrawals, refunds and disputes, for the API, the console and the command line.

Each noun declares a `Listing`: its filters and how to load its records. `Listing.page` cuts every page, and
`Listing.read` streams a whole list. A `Sort` only selects ids in its order; callers format the records.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import asdict, dataclass, field, replace
from datetime import datetime
from typing import Any, ClassVar, Final, Literal, NamedTuple, Protocol
from uuid import UUID

from sqlalchemy import Connection, text

from infra.postgres.lookups import FENCE, filter_sql
from workers.query.listing.exports import read_batches
from workers.query.listing.paging import Page, read_key, write_key

BATCH: Final = 200
MAX_SCANNED: Final = 5_000
# A sort or hash would read all entries before the first is returned, and compiling takes longer than a page.
_STREAM_ROWS: Final = text("""
    SELECT set_config(name, 'off', true)
    FROM unnest(ARRAY['enable_seqscan', 'enable_sort', 'enable_hashagg', 'enable_incremental_sort', 'jit'])
        AS name
""")

# The values that a row is sorted by. A page continues after the key at which the one before ended.
Key = Sequence[Any]


@dataclass(frozen=True, slots=True)
class ListFilter:
    """The filters of a list; None leaves one out. Each is also an SQL parameter."""

    shop: str | None = None
    seller: str | None = None
    # The state that shops get, and the finer one that the console shows.
    state: str | None = None
    shown: str | None = None
    start: datetime | None = None
    end: datetime | None = None  # excluded
    limit: int | None = None
    offset: int = 0
    # Only operators see a silent freeze or a review's details.
    for_operators: bool = False

    # Of orders.
    share_state: str | None = None
    # What a share must wait for, whatever else it lacks.
    awaits: Literal["delivery"] | None = None
    why: str | None = None
    buyer: str | None = None
    reference: str | None = None
    amount: int | None = None
    currency: str | None = None

    # Of refunds.
    stored_state: str | None = None

    # Of disputes.
    order: str | None = None
    overdue_seconds: int | None = None

    def given(self, **conditions: str) -> list[str]:
        """Return the conditions whose filters are in use."""
        return [sql for name, sql in conditions.items() if getattr(self, name) is not None]


@dataclass(frozen=True, slots=True)
class Index:
    """A shop's rows that meet `condition`, in the order of the columns `at` and `id`."""

    table: str
    at: str
    id: str
    condition: str = "seller_id = :seller"

    def by_state(self, states: Iterable[str]) -> list[Index]:
        return [Index(self.table, self.at, self.id, f"state = '{state}'") for state in states]

    def bounds(self, only: ListFilter, row: str, *, continues: bool) -> list[str]:
        at = f"{row}.{self.at}"
        last = "CAST(:at AS timestamptz)"
        # The first comparison is for an index that has only the time.
        follows = [f"{at} <= {last}", f"({at}, {row}.{self.id}) < ({last}, CAST(:id AS uuid))"]
        period = only.given(shop=f"{row}.shop_id = :shop", start=f"{at} >= :start", end=f"{at} < :end")
        return period + follows if continues else period


@dataclass(frozen=True, slots=True)
class Filter[Record]:
    """A selection in SQL. `ranges` contain all its rows; `keep` decides what `conditions` only narrow."""

    conditions: Sequence[str]
    ranges: Sequence[Index]
    keep: Callable[[Record], bool] | None = None
    values: Mapping[str, object] = field(default_factory=dict)
    # The conditions find open rows by index. Sorting them keeps the plan from walking all rows by time.
    sorts: bool = False


class NextKeys(NamedTuple):
    """The next rows' keys by id, in order. `stopped_at` is set if the sort stopped before the list's end."""

    keys: Mapping[UUID, Key]
    stopped_at: Key | None = None


class Sort(Protocol):
    """An order of a list, and the SQL that selects rows in that order."""

    # Ends the filter's subqueries: `FENCE` if each must stay a lookup for one row.
    fence: ClassVar[str]

    def select(
        self,
        connection: Connection,
        listing: Listing[Any],
        wanted: Filter[Any],
        only: ListFilter,
        after: Key | None,
        /,
    ) -> Iterator[NextKeys]:
        """Yield the rows that meet the filter's conditions, from the first after the key `after`."""


@dataclass(frozen=True, slots=True)
class ByTime:
    """
    Rows of any shops, latest first; a key is a time and an id.

    With the column `oldest`, it sorts by that, oldest first, and continues only by `ListFilter.offset`.
    """

    fence: ClassVar[str] = ""
    oldest: str | None = None

    def select(
        self,
        connection: Connection,
        listing: Listing[Any],
        wanted: Filter[Any],
        only: ListFilter,
        after: Key | None,
    ) -> Iterator[NextKeys]:
        row = listing.row
        index = listing.index
        at, id_ = after or (None, None)
        conditions = [*index.bounds(only, row, continues=after is not None), *wanted.conditions]
        time = f"{row}.{index.at} + interval '0'" if wanted.sorts else f"{row}.{index.at}"
        order = f"{row}.{self.oldest}, 1" if self.oldest else f"{time} DESC, 1 DESC"
        query = f"""
            SELECT {row}.{index.id} AS id, {row}.{index.at} AS at FROM {index.table} AS {row} {listing.join}
            WHERE {" AND ".join(conditions) or "true"}
            ORDER BY {order} {"" if wanted.keep else "LIMIT :limit OFFSET :offset"}
        """
        values = {**asdict(only), **wanted.values, "at": at, "id": id_}
        for rows in read_batches(connection, text(query), values, size=BATCH):
            yield NextKeys({found.id: (found.at, found.id) for found in rows})


class BoundedScan:
    """
    One page of one shop's rows, latest first; a key is the time and the id in one of the filter's `ranges`.

    It merges those ranges and stops after `MAX_SCANNED` entries, so no filter costs more with the history. A
    page can therefore be short, or empty, although the list continues.
    """

    fence: ClassVar[str] = FENCE

    def select(
        self,
        connection: Connection,
        listing: Listing[Any],
        wanted: Filter[Any],
        only: ListFilter,
        after: Key | None,
    ) -> Iterator[NextKeys]:
        if not wanted.ranges:
            return
        at, id_ = after or (None, None)
        values = {**asdict(only), **wanted.values, "at": at, "id": id_, "scanned": MAX_SCANNED}
        # Rolling back restores the planner's settings for the statements that follow.
        with connection.begin_nested() as savepoint:
            connection.execute(_STREAM_ROWS)
            query = text(self._sql(listing, wanted, only, continues=after is not None))
            rows = connection.execute(query, values).all()
            savepoint.rollback()
        # The limit is one more than the page's size; that row only shows that the list continues.
        is_full = len(rows) == only.limit
        has_more = is_full or any(row.position == MAX_SCANNED for row in rows)
        rows = rows[:-1] if is_full else rows
        keys = {row.id: (row.at, row.id) for row in rows if row.is_wanted}
        yield NextKeys(keys, (rows[-1].at, rows[-1].id) if has_more else None)

    def _sql(self, listing: Listing[Any], wanted: Filter[Any], only: ListFilter, *, continues: bool) -> str:
        """SQL for the wanted entries, and the last that may be scanned."""
        row = listing.row
        index = listing.index
        # An order has one hold for each seller, all with the same time.
        ranges = " UNION ALL ".join(
            f"""(SELECT DISTINCT {part.at} AS at, {part.id} AS id FROM {part.table}
                 WHERE {" AND ".join([part.condition, *part.bounds(only, part.table, continues=continues)])}
                 ORDER BY 1 DESC, 2 DESC LIMIT :scanned)"""
            for part in wanted.ranges
        )
        is_wanted = f"""(
            SELECT {filter_sql(" AND ".join(wanted.conditions))}
            FROM {index.table} AS {row} {listing.join} WHERE {row}.{index.id} = k.id)"""
        return f"""
            SELECT * FROM (
                SELECT at, id, {is_wanted if wanted.conditions else "true"} AS is_wanted,
                       row_number() OVER (ORDER BY at DESC, id DESC ROWS UNBOUNDED PRECEDING) AS position
                FROM (SELECT DISTINCT at, id FROM ({ranges}) AS merged
                      ORDER BY 1 DESC, 2 DESC LIMIT :scanned) AS k
            ) AS scanned
            WHERE is_wanted OR position = :scanned ORDER BY at DESC, id DESC LIMIT :limit
        """


LATEST_FIRST: Final = ByTime()


@dataclass(frozen=True, slots=True)
class KeyedPage[Record]:
    """A page's records and their keys. `next` is the key after which the list continues, if it does."""

    records: Sequence[Record]
    keys: Sequence[Key]
    next: Key | None


@dataclass(frozen=True, slots=True)
class Listing[Record]:
    """
    One noun's list. `row` is the alias of `index.table`, and its records have the field `index.id`.

    The last argument of `filter` is the sort's `fence`.
    """

    index: Index
    row: str
    filter: Callable[[Connection, ListFilter, str], Filter[Record]]
    load: Callable[[Connection, Sequence[UUID], ListFilter], Iterable[Record]]
    join: str = ""

    def page(
        self, connection: Connection, only: ListFilter, sort: Sort, after: Key | None, size: int
    ) -> KeyedPage[Record]:
        """Return at most `size` records, from the first after the key `after`."""
        records: list[Record] = []
        keys: list[Key] = []
        stopped_at = None
        for batch, found in self._batches(connection, replace(only, limit=size + 1), sort, after):
            records += found
            keys += [batch.keys[self._id(record)] for record in found]
            if len(records) > size:
                return KeyedPage(records[:size], keys[:size], keys[size - 1])
            stopped_at = batch.stopped_at
        return KeyedPage(records, keys, stopped_at)

    def latest(self, connection: Connection, only: ListFilter, cursor: str | None, size: int) -> Page[Record]:
        """Return a page of `LATEST_FIRST`, with its keys as the cursors of `paging`."""
        found = self.page(connection, only, LATEST_FIRST, read_key(cursor, 2) if cursor else None, size)
        return Page(found.records, None if found.next is None else write_key(found.next))

    def read(self, connection: Connection, only: ListFilter, sort: Sort = LATEST_FIRST) -> Iterator[Record]:
        """Yield the records, holding one batch in memory. A filter with `keep` ignores the limit."""
        for _, found in self._batches(connection, only, sort, None):
            yield from found

    def find(self, connection: Connection, ids: Sequence[UUID], only: ListFilter) -> list[Record]:
        """Return the records with these ids, in that order."""
        found = {self._id(record): record for record in self.load(connection, ids, only)} if ids else {}
        return [found[id_] for id_ in ids]

    def _batches(
        self, connection: Connection, only: ListFilter, sort: Sort, after: Key | None
    ) -> Iterator[tuple[NextKeys, list[Record]]]:
        wanted = self.filter(connection, only, sort.fence)
        for batch in sort.select(connection, self, wanted, only, after):
            yield batch, [*filter(wanted.keep, self.find(connection, [*batch.keys], only))]

    def _id(self, record: Record) -> UUID:
        id_: UUID = getattr(record, self.index.id)
        return id_
