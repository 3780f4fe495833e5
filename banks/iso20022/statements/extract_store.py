"""SQL for the connector's extracts: what each statement or page showed, as the bank sent it."""

import json
from collections.abc import Collection, Sequence
from datetime import date

from sqlalchemy import Connection, text

from banks.iso20022.payments import store
from banks.iso20022.statements.counting import Extract
from banks.iso20022.statements.duplicates import day_of_key

_NEARBY = "account = :account AND last_day >= :first AND first_day <= :last"


def write_extracts(connection: Connection, extracts: Sequence[tuple[str, Extract]]) -> None:
    """Store extracts, each given with its account; one that is stored already only gains lines."""
    rows = [_extract_row(account, extract) for account, extract in extracts]
    new = {*store.insert_rows(connection, "extracts", rows, returning="file || ' ' || position")}
    for row in rows:
        if f"{row['file']} {row['position']}" not in new:
            connection.execute(
                text("""
                    UPDATE connector.extracts SET lines = CAST(:lines AS json)
                    WHERE file = :file AND position = :position
                """),
                {"file": row["file"], "position": row["position"], "lines": json.dumps(row["lines"])},
            )


def _extract_row(account: str, extract: Extract) -> store.Row:
    fields = {name: getattr(extract, name) for name in Extract.__slots__}
    days = sorted({day_of_key(key) for key, _ in extract.entries if key})
    return {**fields, "account": account, "days": days}


def find_days(connection: Connection, account: str, first: date, last: date) -> set[str]:
    """Return the ISO dates of the entries without a bank id in the extracts of a period."""
    days = connection.execute(
        text(f"SELECT DISTINCT unnest(days) FROM connector.extracts WHERE {_NEARBY}"),
        {"account": account, "first": first, "last": last},
    )
    return {day.isoformat() for day in days.scalars()}


def find_sequences(connection: Connection, account: str, first: date, last: date) -> set[int]:
    """Return the numbers of a period's extracts, including those that only repeated booked entries."""
    sequences = connection.execute(
        text(f"SELECT sequence FROM connector.extracts WHERE {_NEARBY} AND sequence IS NOT NULL"),
        {"account": account, "first": first, "last": last},
    )
    return set(sequences.scalars())


def find_extracts(
    connection: Connection, account: str, first: date, last: date, days: Collection[str]
) -> list[Extract]:
    """Return the extracts of a period, and those with entries of these days, in the order of reading."""
    rows = connection.execute(
        text(f"""
            SELECT {", ".join(Extract.__slots__)} FROM connector.extracts
            WHERE ({_NEARBY}) OR (account = :account AND days && CAST(:days AS date[])) ORDER BY seq
        """),
        {"account": account, "first": first, "last": last, "days": list(days)},
    )
    extracts = [Extract(**row) for row in rows.mappings()]
    for extract in extracts:
        # JSON has no tuples.
        extract.entries = [(key, amount) for key, amount in extract.entries]
    return extracts


def find_files_without_extracts(
    connection: Connection, account: str, first: date, last: date
) -> list[store.Row]:
    """Return the files from which an earlier release booked entries of this account and period."""
    rows = connection.execute(
        text(f"""
            SELECT file, min(format) AS format, array_agg(statement_id) AS statement_ids,
                   min(first_day) AS first_day, max(last_day) AS last_day
            FROM connector.statements AS s
            WHERE account = :account AND entries > 0 AND format <> 'camt.054'
                AND file IN (SELECT file FROM connector.statements WHERE {_NEARBY})
                AND NOT EXISTS (
                    SELECT FROM connector.extracts AS e WHERE (e.file, e.account) = (s.file, s.account))
            GROUP BY file ORDER BY min(read_at)
        """),
        {"account": account, "first": first, "last": last},
    )
    return [*rows.mappings()]


def find_entry_ids(connection: Connection, account: str, statement_ids: Collection[str]) -> list[str]:
    """Return the ids of these statements' entries; an entry that was split has one id."""
    ids = connection.execute(
        text("""
            SELECT DISTINCT split_part(statement_line, '.', 1) FROM connector.lines
            WHERE account = :account AND statement_id = ANY(:ids) ORDER BY 1
        """),
        {"account": account, "ids": list(statement_ids)},
    )
    return [*ids.scalars()]
