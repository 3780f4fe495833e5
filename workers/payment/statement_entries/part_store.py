"""
SQL that splits a statement entry into parts.

A part is a row of the entry's own table whose `part_of` names the entry. It is matched, refunded and reversed
like any entry, but the bank knows only the whole, so parts count in no statement.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Final, cast
from uuid import UUID

from sqlalchemy import Connection, select, text

from infra.postgres.tables import bank_credits, bank_debits
from ledger.ids import derive_id
from workers.payment.statement_entries import store
from workers.payment.statement_entries.suspense_store import StoredCredit

# With its suffix, a part's name stays within the 64 characters of an entry's id.
_NAME_CHARACTERS: Final = 48
_COPIED: Final = (
    "bank_id, content_hash, bank_reference, currency, booked_at, account, text, value_date, statement_id,"
    " counter_account, cash_account"
)
_PER_TABLE: Final = {
    "bank_credits": ("credit_id", "collection_account"),
    "bank_debits": ("debit_id", "reason"),
}


@dataclass(frozen=True, slots=True)
class Part:
    """A new part of an entry; minor units."""

    id: UUID
    statement_line: str
    amount_minor: int


def split_entry(
    connection: Connection,
    table: store.EntryTable,
    entry_id: UUID,
    amounts_minor: Sequence[int],
    *,
    now: datetime,
) -> list[Part]:
    """Replace a locked entry by parts of these amounts; return them in the same order."""
    id_column, extra_column = _PER_TABLE[table]
    ids = [derive_id(f"entry_part:{number}", entry_id) for number in range(len(amounts_minor))]
    rows = connection.execute(
        text(f"""
            INSERT INTO {table}
                ({id_column}, statement_line, amount_minor, part_of, received_at, {_COPIED}, {extra_column})
            SELECT part.id, left(statement_line, {_NAME_CHARACTERS}) || :suffix || part.number, part.minor,
                   statement_line, :now, {_COPIED}, {extra_column}
            FROM {table}, unnest(CAST(:ids AS uuid[]), CAST(:amounts AS bigint[]))
                WITH ORDINALITY AS part (id, minor, number)
            WHERE {id_column} = :entry
            RETURNING {id_column} AS id, statement_line, amount_minor
        """),
        {
            "entry": entry_id,
            # Keeps the name apart from every id that the bank may use.
            "suffix": f"~{entry_id.hex[-8:]}-",
            "ids": ids,
            "amounts": list(amounts_minor),
            "now": now,
        },
    )
    parts = {row.id: Part(**row._asdict()) for row in rows}
    store.mark_booked(connection, table, entry_id, store.SPLIT)
    return [parts[part_id] for part_id in ids]


def find_parts(connection: Connection, bank_id: str, statement_line: str) -> list[StoredCredit]:
    """Return the parts of a credit."""
    query = select(*bank_credits.c[StoredCredit._fields]).filter_by(bank_id=bank_id, part_of=statement_line)
    rows = connection.execute(query.order_by(bank_credits.c.statement_line))
    return [StoredCredit(**row._asdict()) for row in rows]


def find_reversed_line(connection: Connection, bank_id: str, debit_line: str) -> str | None:
    """Return the split credit that a split debit reversed."""
    return cast(
        "str | None",
        connection.scalar(
            select(bank_credits.c.part_of)
            .join(bank_debits, bank_debits.c.credit_id == bank_credits.c.credit_id)
            .where(bank_debits.c.bank_id == bank_id, bank_debits.c.part_of == debit_line)
            .limit(1)
        ),
    )
