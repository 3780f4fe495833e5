"""Encodes batches of values as PostgreSQL arrays.

A batch is sent as one value per column. The driver would dump a list value by value in Python, which costs
more than all other work on a row; joining it here takes one pass in C. Ids, hashes and JSON use PostgreSQL's
binary format (see `array_recv` in its arrayfuncs.c), which saves both sides hex digits and escaped quotes.
Everything else is sent as text.
"""

import struct
from collections.abc import Callable, Iterable, Sequence
from datetime import UTC, date, datetime, tzinfo
from operator import attrgetter
from typing import Any
from uuid import UUID
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

import psycopg
from msgspec.json import Encoder
from psycopg.adapt import Buffer, Dumper
from psycopg.pq import Format
from psycopg.types import TypeInfo

# Separates values while they are escaped in bulk. If a value contains it, each is escaped separately.
_SEPARATOR = "\x1f"


class UuidArray(bytes):
    """A `uuid[]` in PostgreSQL's binary format."""


class ByteaArray(bytes):
    """A `bytea[]` in PostgreSQL's binary format."""


class JsonArray(bytes):
    """A `json[]` in PostgreSQL's binary format."""


def _info(name: str) -> TypeInfo:
    info = psycopg.adapters.types.get(name)
    if info is None:
        raise LookupError(f"psycopg does not know the type {name}")
    return info


class _AsItIs(Dumper):
    format = Format.BINARY

    def dump(self, obj: bytes) -> Buffer:
        return obj


class _UuidArrayDumper(_AsItIs):
    oid = _info("uuid").array_oid


class _ByteaArrayDumper(_AsItIs):
    oid = _info("bytea").array_oid


class _JsonArrayDumper(_AsItIs):
    oid = _info("json").array_oid


psycopg.adapters.register_dumper(UuidArray, _UuidArrayDumper)
psycopg.adapters.register_dumper(ByteaArray, _ByteaArrayDumper)
psycopg.adapters.register_dumper(JsonArray, _JsonArrayDumper)

# Number of dimensions, whether there are NULLs, the elements' type; then the one dimension's size and first
# index.
_ARRAY_HEADER = struct.Struct(">iiIii")
_LENGTH = struct.Struct(">i")
_NULL = _LENGTH.pack(-1)
_UUID_BYTES = 16


def uuid_array(ids: Iterable[UUID | None]) -> UuidArray:
    """Pack ids for `CAST(:ids AS uuid[])`."""
    values = ids if isinstance(ids, list | tuple) else list(ids)
    try:
        # `UUID.bytes`, inlined to save the call.
        packed = [id_.int.to_bytes(_UUID_BYTES) for id_ in values]  # type: ignore[union-attr]  # None raises
    except AttributeError:
        return UuidArray(_array(_UUID_OID, [None if value is None else value.bytes for value in values]))
    return uuid_array_of_bytes(packed)


def uuid_array_of_bytes(ids: Sequence[bytes]) -> UuidArray:
    """Pack UUIDs, each given as its 16 bytes, into a binary `uuid[]`."""
    return UuidArray(_array_of_one_length(_UUID_OID, _UUID_BYTES, ids))


def _bytea_array(values: Sequence[bytes]) -> ByteaArray:
    length = len(values[0])
    if set(map(len, values)) == {length}:
        return ByteaArray(_array_of_one_length(_BYTEA_OID, length, values))
    return ByteaArray(_array(_BYTEA_OID, values))


def json_array(texts: Sequence[str | None]) -> JsonArray:
    """Pack JSON texts into a binary `json[]`, which avoids escaping every quote."""
    return JsonArray(_array(_JSON_OID, [None if text is None else text.encode() for text in texts]))


def _array_of_one_length(oid: int, length: int, values: Sequence[bytes]) -> bytes:
    # All elements have the same length prefix, so it serves as the separator.
    return _LENGTH.pack(length).join([_header(oid, len(values), nulls=False), *values])


def _array(oid: int, values: Sequence[bytes | None]) -> bytes:
    elements = [_NULL if value is None else _LENGTH.pack(len(value)) + value for value in values]
    return b"".join([_header(oid, len(values), nulls=None in values), *elements])


def _header(oid: int, size: int, *, nulls: bool) -> bytes:
    return _ARRAY_HEADER.pack(1, nulls, oid, size, 1) if size else struct.pack(">iiI", 0, 0, oid)


_UUID_OID = _info("uuid").oid
_BYTEA_OID = _info("bytea").oid
_JSON_OID = _info("json").oid


def text_array(values: Sequence[str | None]) -> str:
    """Build an array literal from text, JSON text or literals of any type; None is NULL."""
    if not values:
        return "{}"
    try:
        joined = _SEPARATOR.join(values)  # type: ignore[arg-type]  # a None among them raises TypeError
    except TypeError:
        return _array_literal(values, _quoted)
    if joined.count(_SEPARATOR) != len(values) - 1:
        return "{" + ",".join([_quoted(value) for value in values if value is not None]) + "}"
    return '{"' + _escaped(joined).replace(_SEPARATOR, '","') + '"}'


def array_of(values: Sequence[object]) -> str | UuidArray | ByteaArray:
    """
    Build an array from values of one supported column type, which may include NULLs.

    Raises:
        TypeError: the values' type is not supported.
    """
    # These two packers raise on a value of another type, so the column needs no type scan.
    if values and type(values[0]) in {UUID, str}:
        return _PACKERS[type(values[0])](values)
    kinds = set(map(type, values))
    nullable = type(None) in kinds
    kinds.discard(type(None))
    if not kinds:
        return "{" + ",".join(["NULL"] * len(values)) + "}"
    if all(issubclass(kind, str) for kind in kinds):
        return text_array(values)  # type: ignore[arg-type]  # they are all str or None
    if len(kinds) > 1:
        raise TypeError(f"one column has values of {sorted(kind.__name__ for kind in kinds)}")
    (kind,) = kinds
    pack = _PACKERS.get(kind)
    if pack is not None:
        return pack(values)
    if kind is bytes and not nullable:
        return _bytea_array(values)  # type: ignore[arg-type]  # they are all bytes
    write = _LITERALS.get(kind)
    if write is None:
        raise TypeError(f"no array literal for {kind.__name__}")
    return _array_literal(values, write)


def _time_array(values: Sequence[datetime | None]) -> str:
    try:
        in_utc = _UTC_ZONES.issuperset(map(_ZONE_OF, values))
    except AttributeError, TypeError:  # a value is None, or a time zone cannot be looked up
        in_utc = False
    if in_utc:
        # Ten times faster than `isoformat`. UTC only: another zone's offset would lose its seconds.
        return _literal_by_json(values)
    return _array_literal(values, datetime.isoformat)


def _literal_by_json(values: Sequence[int | datetime | None]) -> str:
    # A JSON array of these is an array literal except for its brackets; NULL is case-insensitive.
    return "{" + _JSON.encode(values).decode()[1:-1] + "}"


def _array_literal(values: Sequence[Any], write: Callable[[Any], str]) -> str:
    return "{" + ",".join(["NULL" if value is None else write(value) for value in values]) + "}"


def _utc_zones() -> frozenset[tzinfo]:
    """Return the UTC objects of Python and, if there is a time zone database, of psycopg."""
    try:
        return frozenset({UTC, ZoneInfo("UTC")})
    except ZoneInfoNotFoundError:
        return frozenset({UTC})


def _quoted(value: str) -> str:
    return f'"{_escaped(value)}"'


def _escaped(text: str) -> str:
    return text.replace("\\", "\\\\").replace('"', '\\"')


def _bytes(value: bytes) -> str:
    return f'"\\\\x{value.hex()}"'


_JSON = Encoder()
_ZONE_OF = attrgetter("tzinfo")
_UTC_ZONES = _utc_zones()
# Types that are packed in bulk; all others are written value by value.
_PACKERS: dict[type, Callable[[Any], str | UuidArray]] = {
    UUID: uuid_array,
    str: text_array,
    datetime: _time_array,
    int: _literal_by_json,
}
_LITERALS: dict[type, Callable[[Any], str]] = {
    float: repr,
    bool: lambda value: "t" if value else "f",
    bytes: _bytes,
    date: date.isoformat,
}
