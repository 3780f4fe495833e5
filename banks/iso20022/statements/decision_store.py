"""SQL for operators' decisions about payments, which wait in the journal until `kept` has them."""

from collections.abc import Sequence
from typing import Final

from sqlalchemy import Connection, text

from banks.iso20022.payments.store import Row
from infra.postgres.lookups import lookup_sql

# In the id of the statement that has an assignment's lines.
SUPPLEMENT_MARK: Final = "+assigned-"

_PAYMENTS: Final = lookup_sql("connector.transfers", "*", {"end_to_end_id": "CAST(:ids AS text[])"})


def add(
    connection: Connection, message_id: str, end_to_end_ids: Sequence[str], *, debit: str | None = None
) -> None:
    """Have the connector record that these payments are cancelled, or that this debit has paid them."""
    connection.execute(
        text("""
            INSERT INTO connector.payment_decisions (message_id, end_to_end_ids, statement_line)
            VALUES (:file, CAST(:ids AS text[]), :line)
        """),
        {"file": message_id, "ids": list(end_to_end_ids), "line": debit},
    )


def find_waiting_assignments(connection: Connection) -> list[Row]:
    """Return the assignments that the connector has yet to record."""
    query = """SELECT message_id, end_to_end_ids, statement_line FROM connector.payment_decisions
               WHERE statement_line IS NOT NULL"""
    return [*connection.execute(text(query)).mappings()]


def has_new(connection: Connection) -> bool:
    return bool(connection.scalar(text("SELECT EXISTS (SELECT FROM connector.payment_decisions)")))


def take_new(connection: Connection) -> list[Row]:
    """Delete the waiting decisions and return them, oldest first."""
    rows = connection.execute(text("DELETE FROM connector.payment_decisions RETURNING *")).mappings()
    return sorted(map(dict, rows), key=lambda row: row["decision_id"])


def find_last_read_file(connection: Connection) -> str | None:
    query = "SELECT file FROM connector.received_files WHERE state = 'read' ORDER BY received_at DESC LIMIT 1"
    return connection.execute(text(query)).scalar_one_or_none()


def have_ended(connection: Connection, end_to_end_ids: Sequence[str]) -> bool:
    """Whether the journal has all these payments, and none is pending."""
    query = text(f"SELECT count(*) FROM ({_PAYMENTS}) AS t WHERE state <> 'pending'")
    return bool(connection.scalar(query, {"ids": list(end_to_end_ids)}) == len(end_to_end_ids))


def lock_undebited(connection: Connection, end_to_end_ids: Sequence[str]) -> dict[str, int]:
    """Lock those of the payments that have no debit, and return their amounts in minor units."""
    rows = connection.execute(
        text("""
            SELECT end_to_end_id, amount_minor FROM connector.transfers
            WHERE end_to_end_id IN (SELECT unnest(CAST(:ids AS text[]))) AND settled_line IS NULL
            ORDER BY seq FOR UPDATE
        """),
        {"ids": list(end_to_end_ids)},
    )
    return {row.end_to_end_id: row.amount_minor for row in rows}


def is_unexplained_debit_sql(line: str) -> str:
    """SQL: the connector has found no payment, charge or reversal in this line, and nothing offsets it."""
    return f"(NOT {line}.is_credit AND {line}.kind = 'other' AND {line}.data ->> 'takes_back' IS NULL)"


def find_unexplained_debit(connection: Connection, statement_line: str) -> Row | None:
    query = f"""SELECT statement_line, account, statement_id, booked_on, amount_minor, currency, data, file,
                       servicer_reference
                FROM connector.lines AS l WHERE statement_line = :line AND {is_unexplained_debit_sql("l")}"""
    rows = connection.execute(text(query), {"line": statement_line}).mappings()
    return next((dict(row) for row in rows), None)


def offset_debit(connection: Connection, statement_line: str, *, offset_line: str) -> None:
    """Have a debit published again, as the reversal of the credit that offsets it."""
    connection.execute(
        text("""
            WITH closed AS (DELETE FROM connector.open_batches WHERE statement_line = :line)
            UPDATE connector.lines SET told_at = NULL, data = to_json(
                to_jsonb(data) || jsonb_build_object('kind', 'reversal', 'takes_back', CAST(:offset AS text)))
            WHERE statement_line = :line
        """),
        {"line": statement_line, "offset": offset_line},
    )
