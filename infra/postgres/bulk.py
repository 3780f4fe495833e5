"""Bulk inserts: columns are sent as arrays, so a batch costs one round trip."""

from collections.abc import Iterable, Mapping, Sequence
from functools import lru_cache
from operator import attrgetter
from typing import Any

from msgspec import Struct
from msgspec.structs import astuple
from sqlalchemy import Connection, CursorResult, Table, TextClause, Uuid, text
from sqlalchemy.dialects import postgresql
from sqlalchemy.dialects.postgresql import ARRAY, JSON

from infra.postgres.arrays import array_of, json_array, uuid_array_of_bytes

_DIALECT = postgresql.dialect()  # type: ignore[no-untyped-call]  # SQLAlchemy ships it untyped


class JoinedInserts:
    """
    Optimistic inserts into different tables that wait for one last insert, and share its statement.

    They run in the order in which they were added, so they take their locks as separate statements would. But
    none sees the rows of another.
    """

    def __init__(self) -> None:
        self._inserts: list[str] = []
        self._values: dict[str, object] = {}

    def add(self, table: Table, values: Mapping[str, object], single: tuple[str, ...]) -> None:
        prefix = f"{table.name}_"
        self._inserts.append(_insert_new(table, tuple(values), single, prefix).text)
        self._values |= {prefix + name: value for name, value in values.items()}

    def execute(
        self, connection: Connection, last: str, values: Mapping[str, object], *, returning: str
    ) -> CursorResult[Any]:
        """Run the inserts and then `last`, an `INSERT … SELECT` to which a WHERE clause can be appended."""
        return connection.execute(_join(tuple(self._inserts), last, returning), {**self._values, **values})


def insert_rows(
    connection: Connection,
    table: Table,
    rows: Sequence[Mapping[str, Any]],
    *,
    skip_existing: bool = False,
    returning: Sequence[str] = (),
) -> list[Any]:
    """
    Insert rows that all have the same columns.

    Rows are written in the order given: sort them by key, so that two transactions which insert the same keys
    wait for each other instead of deadlocking. `skip_existing` skips rows that conflict on a unique key; the
    caller must then compare the existing content, since the statement hides the conflict.

    Returns:
        The `returning` columns of the rows that were written.
    """
    if not rows:
        return []
    columns = {name: _packed(table, name, [row[name] for row in rows]) for name in rows[0]}
    statement = _insert(table, tuple(columns), returning=tuple(returning), skip_existing=skip_existing)
    result = connection.execute(statement, columns)
    return list(result) if returning else []


def insert_unless_known(
    connection: Connection,
    table: Table,
    columns: Mapping[str, Sequence[Any]],
    *,
    key: Sequence[str],
    optimistic: bool = False,
    often_equal: Sequence[str] = (),
    joined: JoinedInserts | None = None,
) -> list[Any]:
    """
    Insert rows given as columns, skipping unique-key conflicts; return the `key` of each skipped row.

    Built for the hot path: usually every row is new and no row is returned. Rows are written in the order
    given, and `key` must identify them. The caller must compare skipped rows with the existing content.

    `optimistic` omits ON CONFLICT, which is much cheaper for PostgreSQL; a conflict then fails the
    transaction. In this mode an `often_equal` column is sent as one value if all its values are equal. Each
    such column may double the number of prepared statements, so list only those that often are. An
    optimistic insert is only added to `joined`, if that is given.

    Raises:
        sqlalchemy.exc.IntegrityError: with `optimistic`, a key is known.
    """
    if not next(iter(columns.values())):
        return []
    if not optimistic:
        statement = _insert_returning_skipped(table, tuple(columns), tuple(key))
        return list(
            connection.execute(statement, {name: _packed(table, name, columns[name]) for name in columns})
        )
    single = tuple(name for name in often_equal if _all_equal(columns[name]))
    packed = {
        name: values[0] if name in single else _packed(table, name, values)
        for name, values in columns.items()
    }
    if joined is None:
        connection.execute(_insert_new(table, tuple(columns), single), packed)
    else:
        joined.add(table, packed, single)
    return []


def sorted_by[Row](rows: Iterable[Row], *key: str) -> list[Row]:
    """Sort rows by these fields. One stable sort per field takes half as long as one sort of tuples."""
    ordered = list(rows)
    for name in reversed(key):
        ordered.sort(key=attrgetter(name))
    return ordered


def columns_of(kind: type[Struct], rows: Sequence[Struct]) -> dict[str, Sequence[Any]]:
    """Transpose rows of one type into columns, one for each field."""
    names = kind.__struct_fields__
    # Slices of one flat list take a quarter of the time of `zip(*rows)`, which keeps an iterator a row.
    values: list[Any] = []
    for row in map(astuple, rows):
        values += row
    if len(values) != len(names) * len(rows):
        raise ValueError(f"not every row is a {kind.__name__}")
    return {name: values[place :: len(names)] for place, name in enumerate(names)}


def _packed(table: Table, name: str, values: Sequence[Any]) -> object:
    kind = table.c[name].type
    if isinstance(kind, Uuid) and isinstance(values[0], bytes):
        return uuid_array_of_bytes(values)
    return json_array(values) if type(kind) is JSON else array_of(values)


def _all_equal(values: Sequence[Any]) -> bool:
    return values.count(values[0]) == len(values)


@lru_cache(maxsize=256)
def _insert(
    table: Table, names: tuple[str, ...], *, returning: tuple[str, ...] = (), skip_existing: bool = False
) -> TextClause:
    statement = _insert_from(table, names, _given(table, names))
    if skip_existing:
        statement += " ON CONFLICT DO NOTHING"
    if returning:
        statement += f" RETURNING {', '.join(returning)}"
    return text(statement)


@lru_cache(maxsize=256)
def _insert_new(
    table: Table, names: tuple[str, ...], single: tuple[str, ...], prefix: str = ""
) -> TextClause:
    """
    Build the optimistic insert, without ON CONFLICT or RETURNING.

    Each array is unnested in the select list, so rows stream straight into the table. Unnesting in FROM would
    materialise, sort and re-read them. PostgreSQL keeps the order.
    """
    values = ", ".join(
        f"CAST(:{prefix}{name} AS {_type(table, name)})" if name in single else _unnested(table, name, prefix)
        for name in names
    )
    return text(f"INSERT INTO {table.name} ({', '.join(names)}) SELECT {values}")


@lru_cache(maxsize=256)
def _join(inserts: tuple[str, ...], last: str, returning: str) -> TextClause:
    # PostgreSQL runs the parts of a WITH in any order, unless each reads the result of the one before.
    parts = []
    after = ""
    for number, insert in enumerate(inserts):
        parts.append(f"written_{number} AS ({insert}{after} RETURNING 1)")
        after = f" WHERE (SELECT count(*) FROM written_{number}) >= 0"
    first = f"WITH {', '.join(parts)}" if parts else ""
    return text(f"{first}{last}{after} RETURNING {returning}")


@lru_cache(maxsize=256)
def _insert_returning_skipped(table: Table, names: tuple[str, ...], key: tuple[str, ...]) -> TextClause:
    keys = ", ".join(key)
    # EXCEPT hashes both sides. A join is planned for a handful of rows, whatever the arrays hold.
    return text(
        f"WITH given AS MATERIALIZED (SELECT * FROM {_given(table, names)}),"
        f" written AS ({_insert_from(table, names, 'given')} ON CONFLICT DO NOTHING RETURNING {keys})"
        f" SELECT {keys} FROM given EXCEPT SELECT {keys} FROM written"
    )


def _given(table: Table, names: tuple[str, ...]) -> str:
    arrays = ", ".join(f"CAST(:{name} AS {_array_type(table, name)}[])" for name in names)
    return f"unnest({arrays}) WITH ORDINALITY AS given({', '.join(names)}, position)"


def _insert_from(table: Table, names: tuple[str, ...], source: str) -> str:
    values = ", ".join(_of_its_type(table, name, name) for name in names)
    return f"INSERT INTO {table.name} ({', '.join(names)}) SELECT {values} FROM {source} ORDER BY position"


def _unnested(table: Table, name: str, prefix: str) -> str:
    return _of_its_type(table, name, f"unnest(CAST(:{prefix}{name} AS {_array_type(table, name)}[]))")


def _of_its_type(table: Table, name: str, value: str) -> str:
    is_array = isinstance(table.c[name].type, ARRAY)
    return f"CAST({value} AS {_type(table, name)})" if is_array else value


def _array_type(table: Table, name: str) -> str:
    # An array of arrays would have to be rectangular, so array columns travel as text, one literal a row.
    return "text" if isinstance(table.c[name].type, ARRAY) else _type(table, name)


def _type(table: Table, name: str) -> str:
    return table.c[name].type.compile(_DIALECT)
