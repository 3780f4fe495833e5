"""SQL that returns published journal rows to the feed, after a broker has lost their events."""

from datetime import datetime
from typing import NamedTuple

from sqlalchemy import Connection, text


class Unpublished(NamedTuple):
    """How many rows of each kind the connector will publish again."""

    entries: int
    statements: int
    report_parts: int


def mark_unpublished(connection: Connection, *, since: datetime) -> Unpublished:
    """Mark all that was published after a time as unpublished. Its events keep their ids."""

    def reset(table: str, column: str) -> int:
        statement = text(f"UPDATE connector.{table} SET {column} = NULL WHERE {column} > :since")
        return connection.execute(statement, {"since": since}).rowcount

    return Unpublished(
        entries=reset("lines", "told_at"),
        statements=reset("statements", "told_at"),
        report_parts=reset("settlement_parts", "published_at"),
    )
