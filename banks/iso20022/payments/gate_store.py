"""SQL for Holdfast's verdicts on the payments that the connector holds, and for cancelling them."""

from collections.abc import Collection, Mapping
from typing import NamedTuple

from sqlalchemy import Connection, text

from infra.postgres.advisory_locks import AdvisoryLock, lock_key
from infra.postgres.lookups import FENCE


def verdict_sql(transfer: str) -> str:
    """SQL for the verdict on a transfer: `send`, `wait` or `cancel`."""
    return f"(SELECT verdict FROM transfer_verdicts WHERE end_to_end_id = {transfer}.end_to_end_id)"


def is_stopped_sql(file: str) -> str:
    """SQL: a stop on one of this archived file's payments keeps its upload from starting."""
    is_unsent = f"{file}.upload_stage = 'not_started' AND {file}.lost_at IS NULL"
    # The first copy selects the index; the CASE keeps the gate from being asked about other files.
    return f"""({is_unsent} AND CASE WHEN {is_unsent} THEN EXISTS (
        SELECT FROM connector.transfers AS its
        WHERE its.message_id = {file}.message_id AND {verdict_sql("its")} <> 'send' {FENCE})
        ELSE false END)"""


def block_stops(connection: Connection) -> None:
    """Wait for stops that are being made, and block others until the transaction ends; read afterwards."""
    pauses = lock_key(connection, AdvisoryLock.PAYOUT_PAUSES)
    upload = lock_key(connection, AdvisoryLock.FILE_UPLOAD)
    connection.execute(text("SELECT pg_advisory_xact_lock_shared(:key)"), {"key": pauses})
    connection.execute(text("SELECT pg_advisory_xact_lock(:key)"), {"key": upload})


def is_stopped(connection: Connection, message_id: str) -> bool:
    query = text(f"SELECT {is_stopped_sql('f')} FROM connector.payment_files AS f WHERE message_id = :id")
    return bool(connection.scalar(query, {"id": message_id}))


def find_to_cancel(connection: Connection) -> dict[str, str]:
    """
    Return the reasons for cancelling payments that are in no file, by end-to-end id.

    A payment has no payee if its file was discarded after a restore had lost its row.
    """
    rows = connection.execute(
        text("""
            SELECT t.end_to_end_id, coalesce(v.reason, 'CANC') AS reason FROM connector.transfers AS t
            CROSS JOIN LATERAL (
                SELECT verdict, reason FROM transfer_verdicts WHERE end_to_end_id = t.end_to_end_id LIMIT 1
            ) AS v
            WHERE t.message_id IS NULL AND t.state = 'pending'
              AND (v.verdict = 'cancel' OR v.verdict = 'send' AND t.payee IS NULL)
        """)
    )
    return {row.end_to_end_id: row.reason for row in rows}


def find_unfiled(connection: Connection) -> list[str]:
    """Return the ids of the pending payments that are in no file."""
    query = "SELECT end_to_end_id FROM connector.transfers WHERE message_id IS NULL AND state = 'pending'"
    return [*connection.scalars(text(query))]


class UnfiledPayment(NamedTuple):
    """A pending payment that is in no file."""

    end_to_end_id: str
    amount_minor: int
    currency: str


def lock_unfiled(connection: Connection, end_to_end_ids: Collection[str]) -> list[UnfiledPayment]:
    """Lock those of the payments that are still pending and in no file."""
    rows = connection.execute(
        text("""
            SELECT end_to_end_id, amount_minor, currency FROM connector.transfers
            WHERE message_id IS NULL AND state = 'pending'
              AND end_to_end_id IN (SELECT unnest(CAST(:ids AS text[])))
            ORDER BY seq FOR UPDATE
        """),
        {"ids": list(end_to_end_ids)},
    )
    return [UnfiledPayment(**row) for row in rows.mappings()]


def reject_unfiled(connection: Connection, reasons: Mapping[str, str]) -> None:
    """Reject payments that are in no file, and erase their payees."""
    connection.execute(
        text("""
            UPDATE connector.transfers AS t SET state = 'rejected', reason = given.reason, payee = NULL,
                payee_location = NULL, changed_at = clock_timestamp()
            FROM unnest(CAST(:ids AS text[]), CAST(:reasons AS text[])) AS given(end_to_end_id, reason)
            WHERE t.end_to_end_id = given.end_to_end_id AND t.message_id IS NULL AND t.state = 'pending'
        """),
        {"ids": list(reasons), "reasons": list(reasons.values())},
    )


def free_payments(connection: Connection, message_id: str) -> None:
    """Take the pending payments out of a discarded file."""
    connection.execute(
        text("""
            UPDATE connector.transfers SET message_id = NULL, changed_at = clock_timestamp()
            WHERE message_id = :id AND state = 'pending'
        """),
        {"id": message_id},
    )
