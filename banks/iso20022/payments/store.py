"""SQL for the connector's journal: transfers, and the payment files that carry them to the bank."""

import json
from collections.abc import Collection, Iterator, Mapping, Sequence
from datetime import datetime
from enum import StrEnum
from typing import Any

import msgspec
from sqlalchemy import Connection, text

from banks.iso20022.payments.gate_store import verdict_sql
from infra.postgres.arrays import text_array
from infra.postgres.lookups import FENCE

Row = Mapping[str, Any]

_ANSWERED = """
    end_to_end_id, seq, state, reason, amount_minor, currency, returned_minor, content_hash, message_id,
    payee_check
"""
# For a transfer `t`: it is in no file, and may go into the next one.
_IS_UNFILED = "message_id IS NULL AND state = 'pending' AND payee IS NOT NULL"
_IS_WAITING = f"{_IS_UNFILED} AND {verdict_sql('t')} = 'send'"
# For a payment file: it was archived, or may have been by a connector with another archive than `:folder`.
_IS_REQUIRED = "lost_at IS NULL AND (stage <> 'decided' OR folder <> :folder)"


class PayeeCheck(StrEnum):
    """Whether a payment that was recalled from `kept` went to the account that its request names."""

    DUE = "due"
    SAME = "same"
    DIFFERS = "differs"


def insert_rows(connection: Connection, table: str, rows: Sequence[Row], *, returning: str) -> list[Any]:
    """Insert rows with identical columns, skipping unique-key conflicts; return one column."""
    if not rows:
        return []
    columns = ", ".join(rows[0])
    statement = text(f"""
        INSERT INTO connector.{table} ({columns})
        SELECT {columns} FROM json_populate_recordset(NULL::connector.{table}, CAST(:rows AS json))
        ON CONFLICT DO NOTHING RETURNING {returning}
    """)
    return list(connection.execute(statement, {"rows": _as_json(rows)}).scalars())


def _as_json(rows: Sequence[Row]) -> str:
    return msgspec.json.encode([*map(_with_bytea_literals, rows)]).decode()


def _with_bytea_literals(row: Row) -> Row:
    return {name: f"\\x{value.hex()}" if isinstance(value, bytes) else value for name, value in row.items()}


def claim_journal(connection: Connection, bank_id: str) -> str:
    """Claim the journal for a bank if it is unclaimed; return the owning bank."""
    connection.execute(
        text("INSERT INTO connector.journal (bank_id) VALUES (:bank) ON CONFLICT DO NOTHING"),
        {"bank": bank_id},
    )
    return str(connection.execute(text("SELECT bank_id FROM connector.journal")).scalar_one())


def release_journal(connection: Connection) -> str | None:
    """Undo `claim_journal`; return the bank that owned the journal, if any."""
    bank_id = connection.scalar(text("DELETE FROM connector.journal RETURNING bank_id"))
    return None if bank_id is None else str(bank_id)


def count_pending(connection: Connection) -> int:
    """Count the payments that are neither settled nor rejected."""
    query = text("SELECT count(*) FROM connector.transfers WHERE state = 'pending'")
    return int(connection.execute(query).scalar_one())


def find_epoch(connection: Connection) -> object:
    """Return a value that changes with a restart, a failover or a restore, which may all have lost rows."""
    query = text("""
        SELECT pg_postmaster_start_time(), pg_relation_filepath('connector.payment_files'),
               pg_relation_filepath('connector.received_files')
    """)
    return tuple(connection.execute(query).one())


def write_reach(connection: Connection, reach: Row | None) -> None:
    """Record which accounts the connector can pay; the view `bank_reach` shows it for a day."""
    connection.execute(
        text("UPDATE connector.journal SET reach = CAST(:reach AS jsonb), reach_at = clock_timestamp()"),
        {"reach": None if reach is None else json.dumps(reach)},
    )


# --- transfers ---


def find_transfer(connection: Connection, end_to_end_id: str) -> Row | None:
    rows = connection.execute(
        text(f"SELECT {_ANSWERED} FROM connector.transfers WHERE end_to_end_id = :id"), {"id": end_to_end_id}
    )
    return next((dict(row) for row in rows.mappings()), None)


def transfers_after(connection: Connection, seq: int, limit: int) -> list[Row]:
    rows = connection.execute(
        text(f"SELECT {_ANSWERED} FROM connector.transfers WHERE seq > :seq ORDER BY seq LIMIT :limit"),
        {"seq": seq, "limit": limit},
    )
    return [*rows.mappings()]


def returns_after(connection: Connection, seq: int, limit: int) -> list[Row]:
    rows = connection.execute(
        text("""
            SELECT seq, end_to_end_id, reason, amount_minor FROM connector.returns
            WHERE seq > :seq ORDER BY seq LIMIT :limit
        """),
        {"seq": seq, "limit": limit},
    )
    return [*rows.mappings()]


def lock_payees(connection: Connection, end_to_end_ids: Sequence[str]) -> list[Row]:
    """Lock and return those of these transfers that still have their request's payee."""
    rows = connection.execute(
        text("""
            SELECT end_to_end_id, payee, payee_location FROM connector.transfers
            WHERE end_to_end_id IN (SELECT unnest(CAST(:ids AS text[]))) AND payee IS NOT NULL
            ORDER BY seq FOR UPDATE
        """),
        {"ids": list(end_to_end_ids)},
    )
    return [*rows.mappings()]


def set_payee_check(connection: Connection, end_to_end_id: str, check: PayeeCheck) -> None:
    connection.execute(
        text("UPDATE connector.transfers SET payee_check = :check WHERE end_to_end_id = :id"),
        {"id": end_to_end_id, "check": check.value},
    )


def lock_unrouted(connection: Connection, *, limit: int) -> list[Row]:
    """Lock and return the pending transfers that have no service level yet."""
    rows = connection.execute(
        text("""
            SELECT end_to_end_id, amount_minor, currency, account, payee, payee_location
            FROM connector.transfers WHERE message_id IS NULL AND state = 'pending' AND service_level IS NULL
                AND payee IS NOT NULL
            ORDER BY seq LIMIT :limit FOR UPDATE
        """),
        {"limit": limit},
    )
    return [*rows.mappings()]


def set_routes(connection: Connection, rows: Sequence[Row]) -> None:
    connection.execute(
        text("""
            UPDATE connector.transfers AS t SET state = r.state, reason = r.reason, instant = r.instant,
                service_level = r.service_level, payee = r.payee, payee_location = r.payee_location,
                changed_at = clock_timestamp()
            FROM json_populate_recordset(NULL::connector.transfers, CAST(:rows AS json)) AS r
            WHERE t.end_to_end_id = r.end_to_end_id
        """),
        {"rows": _as_json(rows)},
    )


def find_payer(connection: Connection, statement_line: str) -> bytes | None:
    """Return the encrypted account of a credit's payer."""
    payer = connection.execute(
        text("SELECT payer FROM connector.lines WHERE statement_line = :line AND is_credit"),
        {"line": statement_line},
    ).scalar_one_or_none()
    return None if payer is None else bytes(payer)


# --- payment files ---


def find_newest_file(connection: Connection) -> str | None:
    query = text("SELECT message_id FROM connector.payment_files ORDER BY created_at DESC LIMIT 1")
    return connection.execute(query).scalar_one_or_none()


def count_required_files(connection: Connection, folder: str) -> int:
    """Count the files that the archive `folder` must have."""
    query = text(f"SELECT count(*) FROM connector.payment_files WHERE {_IS_REQUIRED}")
    return int(connection.execute(query, {"folder": folder}).scalar_one())


def find_required_files(connection: Connection, folder: str) -> Iterator[tuple[str, str]]:
    """Yield the id of each file that the archive `folder` must have, and the archive that got it."""
    query = text(f"""
        SELECT message_id, folder FROM connector.payment_files
        WHERE message_id > :after AND {_IS_REQUIRED} ORDER BY message_id LIMIT 1000
    """)
    after = ""
    while rows := connection.execute(query, {"folder": folder, "after": after}).all():
        yield from ((row.message_id, row.folder) for row in rows)
        after = rows[-1].message_id


def compare_files(connection: Connection, folder: str, message_ids: Sequence[str]) -> tuple[int, list[str]]:
    """Return how many of these files of the archive `folder` are required, and those that have no row."""
    required, unknown = connection.execute(
        text(f"""
            SELECT count(*) FILTER (WHERE folder = :folder AND {_IS_REQUIRED}),
                   array_agg(id) FILTER (WHERE message_id IS NULL)
            FROM unnest(CAST(:ids AS text[])) AS id LEFT JOIN LATERAL (
                SELECT message_id, folder, stage, lost_at FROM connector.payment_files
                WHERE message_id = id {FENCE}) AS f ON true
        """),
        {"folder": folder, "ids": text_array(message_ids)},
    ).one()
    return required, unknown or []


def find_unfinished_files(connection: Connection) -> list[str]:
    query = text("SELECT message_id FROM connector.payment_files WHERE stage <> 'handed_over'")
    return [*connection.scalars(query)]


def mark_missing(connection: Connection, message_ids: Sequence[str]) -> None:
    """Flag these payment files as missing, for operators to review, and unflag any that reappeared."""
    connection.execute(
        text("""
            UPDATE connector.payment_files SET missing_since = coalesce(missing_since, clock_timestamp())
            WHERE message_id = ANY(:ids)
        """),
        {"ids": list(message_ids)},
    )
    connection.execute(
        text("""
            UPDATE connector.payment_files SET missing_since = NULL
            WHERE missing_since IS NOT NULL AND lost_at IS NULL AND message_id <> ALL(:ids)
        """),
        {"ids": list(message_ids)},
    )


def import_file(connection: Connection, file: Row, payments: Sequence[Row]) -> None:
    """Import a kept file that is missing from the journal, with all its payments.

    A restored journal may have a payment in a file that was abandoned later.
    """
    insert_rows(connection, "payment_files", [file], returning="message_id")
    insert_rows(connection, "transfers", payments, returning="end_to_end_id")
    connection.execute(
        text("""
            UPDATE connector.transfers AS t SET message_id = paid.message_id, payee = NULL,
                payee_location = NULL, state = 'pending', reason = NULL, changed_at = clock_timestamp(),
                amount_minor = paid.amount_minor, currency = paid.currency, account = paid.account,
                payee_check = paid.payee_check
            FROM json_populate_recordset(NULL::connector.transfers, CAST(:rows AS json)) AS paid
            WHERE t.end_to_end_id = paid.end_to_end_id AND (t.message_id IS NULL OR t.message_id IN (
                SELECT message_id FROM connector.payment_files WHERE stage = 'decided'))
        """),
        {"rows": json.dumps(payments)},
    )


def find_waiting(connection: Connection, *, ask_gate: bool = True) -> list[Row]:
    """Count the pending transfers that are in no file yet, grouped by the fields that a file's payments
    share.
    """
    rows = connection.execute(
        text(f"""
            SELECT account, currency, instant, service_level, count(*) AS payments, min(accepted_at) AS since
            FROM connector.transfers AS t
            WHERE {_IS_WAITING if ask_gate else _IS_UNFILED} AND service_level IS NOT NULL
            GROUP BY account, currency, instant, service_level
            ORDER BY account, currency, instant, service_level
        """)
    )
    return [*rows.mappings()]


def decide_file(connection: Connection, file: Row, *, at_most: int) -> int:
    """Create a payment file's row and assign waiting transfers to it, oldest first; return how many."""
    insert_rows(connection, "payment_files", [file], returning="message_id")
    given = connection.execute(
        text(f"""
            UPDATE connector.transfers SET message_id = :message_id, changed_at = clock_timestamp()
            WHERE end_to_end_id IN (
                SELECT end_to_end_id FROM connector.transfers AS t
                WHERE {_IS_WAITING}
                    AND (account, currency, instant) = (:account, :currency, :instant)
                    AND service_level = :service_level
                ORDER BY seq LIMIT :at_most FOR UPDATE
            )
        """),
        {**file, "at_most": at_most},
    )
    return given.rowcount


def find_decided(connection: Connection, folder: str) -> list[Row]:
    """Return the payment files of this archive folder that the journal does not have as archived yet."""
    rows = connection.execute(
        text("""
            SELECT message_id, account, currency, instant, service_level, execution_day, created_at
            FROM connector.payment_files
            WHERE stage = 'decided' AND folder = :folder AND lost_at IS NULL ORDER BY created_at
        """),
        {"folder": folder},
    )
    return [*rows.mappings()]


def find_payments(connection: Connection, message_id: str) -> list[Row]:
    rows = connection.execute(
        text("""
            SELECT end_to_end_id, amount_minor, payee, payee_location FROM connector.transfers
            WHERE message_id = :message_id ORDER BY seq
        """),
        {"message_id": message_id},
    )
    return [*rows.mappings()]


def mark_kept(connection: Connection, message_id: str) -> bool:
    """Mark a file as archived; False if it was abandoned."""
    marked = connection.execute(
        text("""
            UPDATE connector.payment_files SET stage = 'kept'
            WHERE message_id = :id AND stage = 'decided' AND lost_at IS NULL
        """),
        {"id": message_id},
    )
    return marked.rowcount > 0


def abandon_files(connection: Connection, message_ids: Sequence[str]) -> None:
    """Abandon payment files that were never archived, and free their transfers for another file."""
    connection.execute(
        text("""
            WITH given_up AS (
                UPDATE connector.payment_files SET lost_at = clock_timestamp()
                WHERE message_id = ANY(:ids) AND stage = 'decided' AND lost_at IS NULL RETURNING message_id
            )
            UPDATE connector.transfers SET message_id = NULL, changed_at = clock_timestamp()
            WHERE message_id IN (SELECT message_id FROM given_up)
        """),
        {"ids": list(message_ids)},
    )


# --- status reports ---


def find_file_ids(connection: Connection, message_ids: Collection[str]) -> set[str]:
    """Return those of these ids that belong to payment files with payments."""
    found = connection.execute(
        text("""
            SELECT id FROM unnest(CAST(:ids AS text[])) AS id
            WHERE EXISTS (SELECT FROM connector.transfers WHERE message_id = id)
        """),
        {"ids": list(message_ids)},
    )
    return {*found.scalars()}


def find_reported_payments(connection: Connection, message_ids: Sequence[str]) -> list[Row]:
    """Return the amount and state of each payment of these files."""
    rows = connection.execute(
        text("""
            SELECT end_to_end_id, amount_minor, currency, state, reason, hold_reason FROM connector.transfers
            WHERE message_id = ANY(:ids) ORDER BY seq
        """),
        {"ids": [*message_ids]},
    )
    return [*rows.mappings()]


def find_statuses(connection: Connection, message_id: str) -> list[Row]:
    """Return the payments of a file, each with the last status that the bank gave it."""
    rows = connection.execute(
        text("""
            SELECT end_to_end_id, state, bank_status, bank_status_at, hold_reason FROM connector.transfers
            WHERE message_id = :id ORDER BY seq
        """),
        {"id": message_id},
    )
    return [*rows.mappings()]


def record_statuses(
    connection: Connection, statuses: Sequence[tuple[str, str, str | None]], reported_at: datetime | None
) -> None:
    """Store the status code and the hold reason of pending payments, given by end-to-end id."""
    if not statuses:
        return
    ids, codes, hold_reasons = map(list, zip(*statuses, strict=True))
    connection.execute(
        text("""
            UPDATE connector.transfers AS t SET bank_status = s.code, hold_reason = s.hold_reason,
                bank_status_at = coalesce(CAST(:at AS timestamptz), t.bank_status_at)
            FROM unnest(CAST(:ids AS text[]), CAST(:codes AS text[]), CAST(:hold_reasons AS text[]))
                AS s (end_to_end_id, code, hold_reason)
            WHERE t.end_to_end_id = s.end_to_end_id AND t.state = 'pending'
        """),
        {"ids": ids, "codes": codes, "hold_reasons": hold_reasons, "at": reported_at},
    )


def find_held_files(connection: Connection) -> list[str]:
    """Return the files that had held payments when their summary was written."""
    held = connection.execute(text("SELECT message_id FROM connector.payment_files WHERE answer = 'held'"))
    return [*held.scalars()]


def update_summary(connection: Connection, message_id: str, answer: str, summary: str) -> None:
    connection.execute(
        text(
            "UPDATE connector.payment_files SET answer = :answer, sentence = :sentence WHERE message_id = :id"
        ),
        {"id": message_id, "answer": answer, "sentence": summary},
    )


def mark_unmatched_rejection(connection: Connection, file: str) -> None:
    connection.execute(
        text("UPDATE connector.received_files SET has_unmatched_rejection = true WHERE file = :file"),
        {"file": file},
    )
