"""
Plant secrets, and search for them everywhere they must not appear.

Every seller of the tests has one of these passwords and this account; processes run with planted keys. Each
database is searched, in all tables, before it is dropped, and at the end of the run all logs and metrics; one
secret that is found anywhere fails the run.
"""

import base64
import functools
from collections.abc import Iterable, Iterator
from pathlib import Path

import psycopg
from prometheus_client import generate_latest
from psycopg import sql

_SHORTEST = 8

_planted: set[str] = {
    "correct horse battery",
    "incorrect horse",
    "DE89370400440532013000",
}
found: list[str] = []


def plant(secret: str) -> str:
    """Watch for a secret from now on; returns it."""
    assert len(secret) >= _SHORTEST, "so short a text may stand anywhere by chance"
    _planted.add(secret)
    return secret


@functools.cache
def spellings(secret: str) -> tuple[str, ...]:
    """Return the encodings in which a secret could appear: plain, bytea and base64."""
    raw = secret.encode()
    return (secret, raw.hex(), base64.b64encode(raw).decode().rstrip("="))


def seen_in(text: str) -> Iterator[str]:
    """Yield the planted secrets that a text contains."""
    for secret in sorted(_planted):
        if any(spelling in text for spelling in spellings(secret)):
            yield secret


def search_database(url: str) -> list[str]:
    """Search every column of every row, as in a dump. Return what was found, and where."""
    with psycopg.connect(url) as connection:
        tables = connection.execute("""
            SELECT nspname, relname FROM pg_class JOIN pg_namespace AS n ON n.oid = relnamespace
            WHERE relkind = 'r' AND nspname !~ '^(pg_.*|information_schema|(.*_)?connector)$'
              AND pg_relation_size(pg_class.oid) > 0
            ORDER BY relname
        """).fetchall()
        # One statement, as there are hundreds of databases. A pattern of all secrets would take it seconds.
        of_tables = [
            sql.SQL("SELECT {}, string_agg(CAST(t AS text), ' ') FROM {} AS t HAVING count(*) > 0").format(
                sql.Literal(table), sql.Identifier(schema, table)
            )
            for schema, table in tables
        ]
        if not of_tables:
            return []
        return [
            f"table {table}: {secret}"
            for table, rows in connection.execute(sql.SQL(" UNION ALL ").join(of_tables))
            for secret in seen_in(rows)
        ]


def search_files(files: Iterable[Path]) -> list[str]:
    """Search text files such as logs."""
    return [
        f"{file}: {secret}"
        for file in files
        if file.is_file()
        for secret in seen_in(file.read_text(errors="replace"))
    ]


def search_metrics() -> list[str]:
    """Search the metrics of this process, in which most handlers of the tests ran."""
    return [f"metrics: {secret}" for secret in seen_in(generate_latest().decode())]


def record_leaks(places: Iterable[str]) -> None:
    """Record leaked secrets; they fail the run at its end."""
    found.extend(places)
