"""
Record a release's SQL statements with their parameters, and replay them later.

Each statement's text is stored once, and its uses refer to it. Values that JSON cannot represent carry their
type's name. The workers pass every value of a row as a parameter, so a replay creates the same rows in
another database.
"""

import base64
import json
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from decimal import Decimal
from pathlib import Path
from typing import Any
from uuid import UUID

from psycopg import Binary
from psycopg.types.json import Json, Jsonb
from sqlalchemy import Connection, Engine, event

from infra.postgres.arrays import ByteaArray, JsonArray, UuidArray

# The driver tells these from plain bytes by their class.
_PACKED = {"uuid[]": UuidArray, "bytea[]": ByteaArray, "json[]": JsonArray, "bytes": bytes}


@dataclass(frozen=True, slots=True)
class Use:
    """One execution of a statement: its values, and how many rows it changed or returned."""

    statement: str
    values: dict[str, Any]
    rows: int


@dataclass(slots=True)
class Transcript:
    """Transactions that were committed, in order."""

    transactions: list[list[Use]] = field(default_factory=list)

    @property
    def statements(self) -> set[str]:
        return {use.statement for transaction in self.transactions for use in transaction}


@contextmanager
def written_down(engine: Engine) -> Iterator[Transcript]:
    """
    Record the transactions that are committed on this engine, in the order of their commits.

    Connections are kept apart: a key refresh uses its own, and rolls back, while a handler's is still open.
    """
    transcript = Transcript()
    running: dict[Connection, list[Use]] = {}

    def note(connection: Connection, cursor: Any, statement: str, values: Any, *_: Any) -> None:
        running.setdefault(connection, []).append(Use(statement, dict(values), cursor.rowcount))

    def keep(connection: Connection) -> None:
        if uses := running.pop(connection, None):
            transcript.transactions.append(uses)

    def discard(connection: Connection) -> None:
        running.pop(connection, None)

    listeners = [("after_cursor_execute", note), ("commit", keep), ("rollback", discard)]
    for name, listener in listeners:
        event.listen(engine, name, listener)
    try:
        yield transcript
    finally:
        for name, listener in listeners:
            event.remove(engine, name, listener)


def save(transcript: Transcript, path: Path) -> None:
    texts = sorted(transcript.statements)
    numbers = {statement: number for number, statement in enumerate(texts)}
    lines = [
        json.dumps([[numbers[use.statement], _plain(use.values)["dict"], use.rows] for use in transaction])
        for transaction in transcript.transactions
    ]
    path.write_text(json.dumps({"statements": texts}, indent=1) + "\n" + "\n".join(lines) + "\n")


def load(path: Path) -> Transcript:
    head, _, rest = path.read_text().partition("\n}\n")
    texts = json.loads(head + "}")["statements"]
    return Transcript([[_use(texts, *written) for written in json.loads(line)] for line in rest.splitlines()])


def _use(texts: list[str], number: int, values: dict[str, Any], rows: int) -> Use:
    return Use(texts[number], {name: _typed(value) for name, value in values.items()}, rows)


_WRITERS: dict[type, tuple[str, Callable[[Any], Any]]] = {
    UUID: ("uuid", str),
    datetime: ("time", datetime.isoformat),
    timedelta: ("seconds", timedelta.total_seconds),
    Decimal: ("decimal", str),
    Json: ("json", lambda value: value.obj),
    Jsonb: ("jsonb", lambda value: value.obj),
    **{type_: (kind, lambda value: base64.b64encode(value).decode()) for kind, type_ in _PACKED.items()},
    dict: ("dict", lambda value: {name: _plain(inner) for name, inner in value.items()}),
}


def _plain(value: Any) -> Any:
    if value is None or isinstance(value, bool | int | float | str):
        return value
    # SQLAlchemy wraps the value of a typed binary column.
    if isinstance(value, Binary):
        return _plain(value.obj)
    if isinstance(value, list | tuple):
        return [_plain(inner) for inner in value]
    for type_, (kind, write) in _WRITERS.items():
        if isinstance(value, type_):
            return {kind: write(value)}
    raise TypeError(f"cannot record {value!r}: add {type(value).__name__} to _WRITERS and _TYPES")


_TYPES = {
    "uuid": UUID,
    "time": datetime.fromisoformat,
    "seconds": lambda seconds: timedelta(seconds=seconds),
    "decimal": Decimal,
    "json": Json,
    "jsonb": Jsonb,
    **{kind: lambda text, type_=type_: type_(base64.b64decode(text)) for kind, type_ in _PACKED.items()},
    "dict": lambda inner: {name: _typed(value) for name, value in inner.items()},
}


def _typed(value: Any) -> Any:
    if isinstance(value, list):
        return [_typed(inner) for inner in value]
    if isinstance(value, dict):
        [(kind, inner)] = value.items()
        return _TYPES[kind](inner)  # type: ignore[operator]
    return value
