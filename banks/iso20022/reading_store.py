"""SQL for the connector's journal: incoming bank files, their entries, and the published lines."""

from collections.abc import Collection, Mapping, Sequence
from typing import Any

from sqlalchemy import Connection, text

from banks.iso20022.decisions import Known, OurTransfer, ToldCredit
from banks.iso20022.store import Row

_TRANSFER = "end_to_end_id, amount_minor, currency, account, settled_line, returned_minor, state"


# --- files ---


def find_read(connection: Connection, sha256: str) -> str | None:
    """Return the name of the file with this content that was read before."""
    return connection.execute(
        text("SELECT file FROM connector.received_files WHERE sha256 = :sha256 AND state = 'read'"),
        {"sha256": sha256},
    ).scalar_one_or_none()


def is_taken(connection: Connection, name: str, sha256: str) -> bool:
    """Whether another file has this name."""
    return bool(
        connection.execute(
            text("SELECT 1 FROM connector.received_files WHERE file = :name AND sha256 <> :sha256"),
            {"name": name, "sha256": sha256},
        ).scalar_one_or_none()
    )


def write_file(connection: Connection, row: Row) -> None:
    connection.execute(
        text("""
            INSERT INTO connector.received_files (file, sha256, state, kind, sentence, statements, entries)
            VALUES (:file, :sha256, :state, :kind, :sentence, :statements, :entries)
            ON CONFLICT (file) DO UPDATE SET state = excluded.state, kind = excluded.kind,
                sentence = excluded.sentence, statements = excluded.statements, entries = excluded.entries,
                received_at = clock_timestamp()
            WHERE received_files.state <> 'read'
        """),
        row,
    )


def find_names(connection: Connection) -> set[str]:
    """Return the names of all files that were read."""
    names = connection.execute(text("SELECT file FROM connector.received_files WHERE state = 'read'"))
    return {*names.scalars()}


def find_retries(connection: Connection) -> list[str]:
    return [
        *connection.execute(
            text("SELECT file FROM connector.received_files WHERE state = 'retry' ORDER BY received_at")
        ).scalars()
    ]


# --- what is known of entries ---


def find_known(
    connection: Connection,
    account: str,
    *,
    end_to_end_ids: Collection[str],
    files: Collection[str],
    taken_back: Collection[str],
) -> Known:
    """Load the transfers, files, credits and announced returns that a batch of entries refers to."""
    transfers = _transfers(connection, "end_to_end_id = ANY(:ids)", end_to_end_ids)
    of_files = _transfers(connection, "message_id = ANY(:ids)", files)
    by_file: dict[str, list[OurTransfer]] = {}
    for message_id, transfer in of_files:
        by_file.setdefault(message_id, []).append(transfer)
    announced = _select(
        connection,
        "SELECT end_to_end_id, reason FROM connector.announced_returns WHERE end_to_end_id = ANY(:ids)",
        [transfer.end_to_end_id for _, transfer in transfers],
    )
    credits_: dict[str, list[ToldCredit]] = {}
    for row in _select(
        connection,
        """
            SELECT statement_line, amount_minor, end_to_end_id, transaction_id FROM connector.lines
            WHERE is_credit AND account = :account
                AND (end_to_end_id = ANY(:ids) OR transaction_id = ANY(:ids))
            ORDER BY seq
        """,
        taken_back,
        account=account,
    ):
        for name in {row["end_to_end_id"], row["transaction_id"]} - {None}:
            credits_.setdefault(name, []).append(ToldCredit(row["statement_line"], row["amount_minor"]))
    return Known(
        transfers={transfer.end_to_end_id: transfer for _, transfer in transfers},
        files=by_file,
        credits=credits_,
        returns={row["end_to_end_id"]: row["reason"] for row in announced},
        taken_back=frozenset(taken_back),
    )


def _transfers(connection: Connection, condition: str, ids: Collection[str]) -> list[tuple[str, OurTransfer]]:
    rows = _select(
        connection,
        f"SELECT message_id, {_TRANSFER} FROM connector.transfers WHERE {condition} ORDER BY seq",
        ids,
    )
    return [
        (
            row["message_id"] or "",
            OurTransfer(
                end_to_end_id=row["end_to_end_id"],
                amount_minor=row["amount_minor"],
                currency=row["currency"],
                account=row["account"],
                is_told=row["settled_line"] is not None,
                returned_minor=row["returned_minor"],
                is_written=row["message_id"] is not None,
                is_refused=row["state"] == "rejected",
            ),
        )
        for row in rows
    ]


def _select(connection: Connection, statement: str, ids: Collection[str], **more: object) -> list[Row]:
    if not ids:
        return []
    return [*connection.execute(text(statement), {"ids": list(ids), **more}).mappings()]


def find_told(connection: Connection, names: Sequence[str]) -> dict[str, str]:
    """Return the lines among `names` that are already stored, each with its statement id."""
    rows = _select(
        connection,
        "SELECT statement_line, statement_id FROM connector.lines WHERE statement_line = ANY(:ids)",
        names,
    )
    return {row["statement_line"]: row["statement_id"] for row in rows}


# --- effects of entries on transfers ---


def settle(connection: Connection, settled: Mapping[str, str | None]) -> None:
    """Mark transfers as settled, each with its statement line if there is one yet."""
    connection.execute(
        text("""
            UPDATE connector.transfers AS t
            SET state = CASE t.state WHEN 'pending' THEN 'settled' ELSE t.state END,
                settled_line = coalesce(t.settled_line, settled.line), changed_at = clock_timestamp()
            FROM unnest(CAST(:ids AS text[]), CAST(:lines AS text[])) AS settled (end_to_end_id, line)
            WHERE t.end_to_end_id = settled.end_to_end_id
        """),
        {"ids": [*settled], "lines": [*settled.values()]},
    )


def book_returns(connection: Connection, returns: Sequence[Mapping[str, Any]]) -> None:
    """Record returns and add their amounts to their transfers; only new `returns` rows count."""
    connection.execute(
        text("""
            WITH back AS (
                INSERT INTO connector.returns (end_to_end_id, reason, amount_minor, statement_line)
                SELECT * FROM unnest(CAST(:ids AS text[]), CAST(:reasons AS text[]),
                    CAST(:amounts AS bigint[]), CAST(:lines AS text[]))
                ON CONFLICT DO NOTHING RETURNING end_to_end_id, reason, amount_minor
            )
            UPDATE connector.transfers AS t SET state = 'returned', reason = summed.reason,
                returned_minor = t.returned_minor + summed.amount, changed_at = clock_timestamp()
            FROM (
                SELECT end_to_end_id, min(reason) AS reason, sum(amount_minor) AS amount
                FROM back GROUP BY end_to_end_id
            ) AS summed
            WHERE t.end_to_end_id = summed.end_to_end_id
        """),
        {
            "ids": [row["end_to_end_id"] for row in returns],
            "reasons": [row["reason"] for row in returns],
            "amounts": [row["amount_minor"] for row in returns],
            "lines": [row["statement_line"] for row in returns],
        },
    )


def reject(connection: Connection, refused: Mapping[str, str]) -> int:
    """Mark transfers as rejected, each with its reason; return how many were still pending."""
    rejected = connection.execute(
        text("""
            UPDATE connector.transfers AS t
            SET state = 'rejected', reason = refused.reason, changed_at = clock_timestamp()
            FROM unnest(CAST(:ids AS text[]), CAST(:reasons AS text[])) AS refused (end_to_end_id, reason)
            WHERE t.end_to_end_id = refused.end_to_end_id AND t.state = 'pending' AND t.message_id IS NOT NULL
        """),
        {"ids": [*refused], "reasons": [*refused.values()]},
    )
    return rejected.rowcount


def note_answer(connection: Connection, message_id: str, answer: str, sentence: str) -> bool:
    """Keep a bank's answer beside the payment file; return whether there is such a file."""
    noted = connection.execute(
        text("""
            UPDATE connector.payment_files
            SET answered_at = clock_timestamp(), answer = :answer, sentence = :sentence
            WHERE message_id = :id
        """),
        {"id": message_id, "answer": answer, "sentence": sentence},
    )
    return noted.rowcount > 0


def find_ids_of_file(connection: Connection, message_id: str) -> list[str]:
    return [
        *connection.execute(
            text("SELECT end_to_end_id FROM connector.transfers WHERE message_id = :id ORDER BY seq"),
            {"id": message_id},
        ).scalars()
    ]


def announce_returns(connection: Connection, returns: Mapping[str, str]) -> None:
    connection.execute(
        text("""
            INSERT INTO connector.announced_returns (end_to_end_id, reason)
            SELECT * FROM unnest(CAST(:ids AS text[]), CAST(:reasons AS text[]))
            ON CONFLICT (end_to_end_id) DO UPDATE SET reason = excluded.reason
        """),
        {"ids": [*returns], "reasons": [*returns.values()]},
    )


# --- statements ---


def find_statement(connection: Connection, account: str, statement_id: str) -> Row | None:
    rows = connection.execute(
        text("""
            SELECT entries, (
                SELECT count(*) FROM connector.statements AS later
                WHERE later.account = s.account AND starts_with(later.statement_id, s.statement_id || '~')
            ) + 1 AS versions
            FROM connector.statements AS s WHERE account = :account AND statement_id = :id
        """),
        {"account": account, "id": statement_id},
    ).mappings()
    return next((dict(row) for row in rows), None)


def find_statements(connection: Connection, *, days: int) -> list[Row]:
    """Return all accounts' statements of so many days."""
    rows = connection.execute(
        text("""
            SELECT * FROM connector.statements
            WHERE last_day >= CURRENT_DATE - CAST(:days AS integer) ORDER BY account, last_day, page
        """),
        {"days": days},
    )
    return [*rows.mappings()]


def forget_payers(connection: Connection, *, days: int) -> int:
    """Erase the payer's account from credits published more than `days` ago."""
    forgotten = connection.execute(
        text("""
            UPDATE connector.lines SET payer = NULL
            WHERE payer IS NOT NULL AND told_at < statement_timestamp() - make_interval(days => :days)
        """),
        {"days": days},
    )
    return forgotten.rowcount


def find_payers_under_old_keys(connection: Connection, current_prefix: bytes, *, limit: int) -> list[Row]:
    """Return payers' accounts that are encrypted under another key than the current one."""
    rows = connection.execute(
        text("""
            SELECT statement_line, payer FROM connector.lines
            WHERE payer IS NOT NULL AND substr(payer, 1, length(:prefix)) <> :prefix
            ORDER BY statement_line LIMIT :limit FOR UPDATE
        """),
        {"prefix": current_prefix, "limit": limit},
    )
    return [*rows.mappings()]


def renew_payers(connection: Connection, payers: Mapping[str, bytes]) -> None:
    connection.execute(
        text("""
            UPDATE connector.lines SET payer = renewed.payer
            FROM unnest(CAST(:lines AS text[]), CAST(:payers AS bytea[])) AS renewed (statement_line, payer)
            WHERE lines.statement_line = renewed.statement_line
        """),
        {"lines": [*payers], "payers": [*payers.values()]},
    )
