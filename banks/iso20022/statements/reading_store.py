"""SQL for the connector's journal: incoming bank files, their entries, and the published lines."""

import time
from collections.abc import Collection, Mapping, Sequence
from datetime import date, datetime
from itertools import product
from typing import Any

from sqlalchemy import Connection, text

from banks.iso20022.payments.store import Row
from banks.iso20022.payments.upload_store import is_cancelled_sql
from banks.iso20022.statements.continuity import ReadStatement
from banks.iso20022.statements.decisions import BookedCredit, Known, OurTransfer
from banks.iso20022.statements.duplicates import BookedAmount, BookedEntry, EntryContent
from infra.postgres.arrays import text_array
from infra.postgres.lookups import lookup_sql

_TRANSFER = """
    end_to_end_id, amount_minor, currency, account, settled_line, returned_minor, state, hold_reason,
    is_cancelled
"""


def payer_context(statement_line: str) -> str:
    """Return the encryption context for a credit's payer."""
    return f"connector payer {statement_line}"


def keep_alive(connection: Connection) -> None:
    """Keep PostgreSQL from ending a transaction as idle; it sends one query a second at most."""
    now = time.monotonic()
    if now - connection.info.get("kept_alive_at", 0) >= 1:
        connection.info["kept_alive_at"] = now
        connection.exec_driver_sql("SELECT 1")


# --- files ---


def find_read(connection: Connection, sha256: str) -> str | None:
    """Return the name of the file with this content that was read before."""
    return connection.execute(
        text("SELECT file FROM connector.received_files WHERE sha256 = :sha256 AND state = 'read'"),
        {"sha256": sha256},
    ).scalar_one_or_none()


def is_taken(connection: Connection, name: str, sha256: str) -> bool:
    """Whether a file with different content already has this name."""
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
                received_at = clock_timestamp(), reads_anyway = false
            WHERE received_files.state <> 'read'
        """),
        row,
    )


def find_read_times(connection: Connection, names: Collection[str]) -> dict[str, datetime]:
    """Return when each of these files was read; leave out those that were not."""
    files = lookup_sql("connector.received_files", "*", {"file": "CAST(:ids AS text[])"})
    # A file that was put there by hand may have a name that is not UTF-8.
    storable = [name for name in names if name.encode(errors="replace").decode() == name]
    rows = _select(connection, f"SELECT file, received_at FROM ({files}) AS f WHERE state = 'read'", storable)
    return {row["file"]: row["received_at"] for row in rows}


def find_retries(connection: Connection) -> dict[str, str | None]:
    """Return the kind of each refused file that is to be read again, by name."""
    rows = connection.execute(
        text("SELECT file, kind FROM connector.received_files WHERE state = 'retry' ORDER BY received_at")
    )
    return {row.file: row.kind for row in rows}


def is_to_be_read_anyway(connection: Connection, sha256: str) -> bool:
    """Whether two operators have found that the refused file with this content repeats no entry."""
    query = """SELECT EXISTS (SELECT FROM connector.received_files
                              WHERE state = 'retry' AND reads_anyway AND sha256 = :sha256)"""
    return bool(connection.scalar(text(query), {"sha256": sha256}))


def delete_refusal(connection: Connection, sha256: str) -> None:
    """Delete the record of a refused file whose content will be read under another name."""
    connection.execute(
        text("DELETE FROM connector.received_files WHERE sha256 = :sha256 AND state <> 'read'"),
        {"sha256": sha256},
    )


# --- what is known of entries ---


def find_known(
    connection: Connection,
    account: str,
    *,
    end_to_end_ids: Collection[str],
    taken_back: Collection[str],
) -> Known:
    """Load the transfers, credits and announced returns that a batch of entries refers to."""
    transfers = _transfers(connection, "end_to_end_id = ANY(:ids)", end_to_end_ids)
    announced = _select(
        connection,
        "SELECT end_to_end_id, reason FROM connector.announced_returns WHERE end_to_end_id = ANY(:ids)",
        [transfer.end_to_end_id for _, transfer in transfers],
    )
    credits_: dict[str, list[BookedCredit]] = {}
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
            credits_.setdefault(name, []).append(BookedCredit(row["statement_line"], row["amount_minor"]))
    return Known(
        transfers={transfer.end_to_end_id: transfer for _, transfer in transfers},
        credits=credits_,
        returns={row["end_to_end_id"]: row["reason"] for row in announced},
        taken_back=frozenset(taken_back),
    )


def find_unreferenced_credits(
    connection: Connection, account: str, amounts_minor: Collection[int]
) -> dict[int, list[BookedCredit]]:
    """Return for each amount the credits whose reference is empty, or not one word with a digit."""
    found: dict[int, list[BookedCredit]] = {amount_minor: [] for amount_minor in amounts_minor}
    if not found:
        return found
    # The first two conditions are those of `lines_unreferenced_idx`.
    rows = connection.execute(
        text("""
            SELECT statement_line, amount_minor,
                   coalesce(nullif(data->>'bank_reference', ''), data->>'text', '') AS wording
            FROM connector.lines
            WHERE is_credit AND data->>'bank_reference' !~ '^[^ ]*[0-9][^ ]*$'
                AND amount_minor = ANY(CAST(:amounts AS bigint[])) AND account = :account
        """),
        {"account": account, "amounts": [*found]},
    )
    for row in rows:
        found[row.amount_minor].append(BookedCredit(*row))
    return found


def find_files(connection: Connection, message_ids: Collection[str]) -> dict[str, list[OurTransfer]]:
    """Return the transfers of those payment files that exist."""
    by_file: dict[str, list[OurTransfer]] = {}
    for message_id, transfer in _transfers(connection, "message_id = ANY(:ids)", message_ids):
        by_file.setdefault(message_id, []).append(transfer)
    return by_file


def find_transfer_ids(connection: Connection, end_to_end_ids: Collection[str]) -> set[str]:
    """Return those of these ids that belong to transfers."""
    return {
        transfer.end_to_end_id
        for _, transfer in _transfers(connection, "end_to_end_id = ANY(:ids)", end_to_end_ids)
    }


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
                is_debited=row["settled_line"] is not None,
                returned_minor=row["returned_minor"],
                is_written=row["message_id"] is not None,
                is_refused=row["state"] == "rejected",
                is_held=row["state"] == "pending" and row["hold_reason"] is not None,
                is_cancelled=row["is_cancelled"],
            ),
        )
        for row in rows
    ]


def _select(connection: Connection, statement: str, ids: Collection[str], **more: object) -> list[Row]:
    if not ids:
        return []
    return [*connection.execute(text(statement), {"ids": text_array([*ids]), **more}).mappings()]


def find_stored(connection: Connection, names: Sequence[str]) -> dict[str, str]:
    """Return the lines among `names` that are already stored, each with its statement id."""
    rows = _select(
        connection,
        "SELECT statement_line, statement_id FROM connector.lines WHERE statement_line = ANY(:ids)",
        names,
    )
    return {row["statement_line"]: row["statement_id"] for row in rows}


def find_booked_entries(
    connection: Connection,
    account: str,
    statement_ids: Collection[str],
    *,
    days: Collection[date],
    references: Collection[str] | None,
) -> list[BookedEntry]:
    """Return the stored entries of these statements and days, filtered by `references` if given."""
    rows = _select(
        connection,
        """
            SELECT * FROM (
                SELECT DISTINCT ON (name) name, statement_line, statement_id, booked_on, servicer_reference,
                       CAST(sum(CASE WHEN is_credit THEN amount_minor ELSE -amount_minor END)
                           OVER (PARTITION BY name) AS bigint) AS signed_minor,
                       coalesce(data->>'entry_reference', '') AS entry_reference,
                       coalesce(transaction_id, '') AS transaction_id,
                       coalesce(end_to_end_id, '') AS end_to_end_id,
                       data->>'bank_reference' AS bank_reference, coalesce(data->>'text', '') AS text, payer
                FROM connector.lines, split_part(statement_line, '.', 1) AS name
                WHERE account = :account AND statement_id = ANY(:ids)
                    AND (booked_on = ANY(:days) OR left(statement_line, 8) = ANY(:prefixes))
                ORDER BY name, seq
            ) AS entries
            WHERE CAST(:references AS text[]) IS NULL
                OR ARRAY[servicer_reference, entry_reference, transaction_id] && CAST(:references AS text[])
        """,
        statement_ids,
        account=account,
        days=list(days),
        prefixes=[f"{day:%Y%m%d}" for day in days],
        references=None if references is None else list(references),
    )
    return [BookedEntry(**row) for row in rows]


def find_entries_like(
    connection: Connection,
    account: str,
    statement_ids: Collection[str],
    wanted: Collection[tuple[date, int]],
    *,
    except_file: str = "",
) -> list[EntryContent]:
    """Return the entries of these statements that have one of these days and signed amounts."""
    # The largest line stands for a batch, in whatever order a file lists its transactions.
    rows = _select(
        connection,
        """
            SELECT DISTINCT ON (name) name, statement_line, statement_id, booked_on, signed_minor, file,
                   coalesce(end_to_end_id, '') AS end_to_end_id, data->>'bank_reference' AS bank_reference,
                   coalesce(data->>'text', '') AS text, data->>'booked_at' AS booked_at,
                   coalesce(data->>'value_date', '') AS value_date, payer
            FROM (
                SELECT *, CAST(sum(CASE WHEN is_credit THEN amount_minor ELSE -amount_minor END)
                              OVER (PARTITION BY name) AS bigint) AS signed_minor
                FROM connector.lines, split_part(statement_line, '.', 1) AS name
                WHERE account = :account AND statement_id = ANY(:ids) AND booked_on = ANY(:days)
                    AND file <> :except_file
            ) AS l
            WHERE signed_minor IN (SELECT unnest(CAST(:amounts AS bigint[])))
            ORDER BY name, amount_minor DESC, end_to_end_id, bank_reference, text, seq
        """,
        statement_ids,
        account=account,
        except_file=except_file,
        days=[*{day for day, _ in wanted}],
        amounts=[*{amount_minor for _, amount_minor in wanted}],
    )
    return [EntryContent(**row) for row in rows if (row["booked_on"], row["signed_minor"]) in wanted]


def find_booked_amounts(connection: Connection, account: str, statement_id: str) -> list[BookedAmount]:
    """Return a statement's entries in the order of booking, without lines that only offset each other."""
    rows = connection.execute(
        text("""
            SELECT name, min(booked_on) AS booked_on, CAST(sum(signed) AS bigint) AS signed_minor
            FROM connector.lines, split_part(statement_line, '.', 1) AS name,
                LATERAL (SELECT CASE WHEN is_credit THEN amount_minor ELSE -amount_minor END AS signed) AS s
            WHERE account = :account AND statement_id = :id
            GROUP BY name HAVING sum(signed) <> 0 ORDER BY min(seq)
        """),
        {"account": account, "id": statement_id},
    )
    return [BookedAmount(name, statement_id, day, signed_minor) for name, day, signed_minor in rows]


# --- batches and their breakdowns ---


def find_breakdowns(
    connection: Connection, account: str, *, references: Collection[str], message_ids: Collection[str]
) -> list[Row]:
    """Return the unused camt.054 entries with one of these references or in one of these messages."""
    rows = connection.execute(
        text("""
            SELECT id, content, message_id, entry FROM connector.breakdowns
            WHERE account = :account AND entry IS NOT NULL
                AND (servicer_reference = ANY(:references) OR message_id = ANY(:message_ids))
            ORDER BY seq
        """),
        {"account": account, "references": text_array([*references]), "message_ids": list(message_ids)},
    )
    return [*rows.mappings()]


def use_breakdowns(connection: Connection, ids: Collection[str]) -> None:
    connection.execute(
        text("UPDATE connector.breakdowns SET entry = NULL WHERE id = ANY(:ids)"), {"ids": list(ids)}
    )


def find_open_batches(
    connection: Connection, account: str, *, references: Collection[str], message_ids: Collection[str]
) -> list[Row]:
    """Return the batch entries that await a camt.054, by bank reference or camt.054 message id."""
    rows = connection.execute(
        text("""
            SELECT b.*, l.statement_id, l.is_credit, l.amount_minor, l.currency, l.booked_on, l.data
            FROM connector.open_batches AS b JOIN connector.lines AS l USING (statement_line)
            WHERE b.account = :account
                AND (b.servicer_reference = ANY(:references) OR b.breakdown_id = ANY(:message_ids))
            ORDER BY l.seq
        """),
        {"account": account, "references": list(references), "message_ids": list(message_ids)},
    )
    return [*rows.mappings()]


def close_batch(connection: Connection, statement_line: str, *, offset_line: str) -> None:
    """Mark a batch entry as itemised; a debit is published again, naming the credit that offsets it."""
    connection.execute(
        text("""
            WITH closed AS (DELETE FROM connector.open_batches WHERE statement_line = :line)
            UPDATE connector.lines SET told_at = NULL,
                data = to_json(to_jsonb(data) || jsonb_build_object('takes_back', CAST(:offset AS text)))
            WHERE statement_line = :line AND NOT is_credit
                AND coalesce(data->>'kind', 'reversal') = 'reversal'
        """),
        {"line": statement_line, "offset": offset_line},
    )


# --- effects of entries on transfers ---


def settle(connection: Connection, settled: Mapping[str, str | None]) -> None:
    """Mark transfers as settled, each with its statement line if there is one yet.

    The bank's debit overrides operators' cancellation, but not its own rejection.
    """
    is_paid_late = is_cancelled_sql("t")
    connection.execute(
        text(f"""
            UPDATE connector.transfers AS t
            SET state = CASE WHEN t.state = 'pending' OR {is_paid_late} THEN 'settled' ELSE t.state END,
                reason = CASE WHEN NOT {is_paid_late} THEN t.reason END,
                is_cancelled = t.is_cancelled OR {is_paid_late},
                settled_line = coalesce(t.settled_line, settled.line), changed_at = clock_timestamp()
            FROM unnest(CAST(:ids AS text[]), CAST(:lines AS text[])) AS settled (end_to_end_id, line)
            WHERE t.end_to_end_id = settled.end_to_end_id
        """),
        {"ids": [*settled], "lines": [*settled.values()]},
    )


def book_returns(connection: Connection, returns: Sequence[Mapping[str, Any]]) -> None:
    """Record returned transfers and add to each one's returned amount; duplicates are ignored."""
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


def note_answer(connection: Connection, message_id: str, answer: str, summary: str) -> bool:
    """Store a bank's response with its payment file; return whether that file exists."""
    noted = connection.execute(
        text("""
            UPDATE connector.payment_files
            SET answered_at = clock_timestamp(), answer = :answer, sentence = :sentence
            WHERE message_id = :id
        """),
        {"id": message_id, "answer": answer, "sentence": summary},
    )
    return noted.rowcount > 0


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
            SELECT s.*, (
                SELECT count(*) FROM connector.statements AS later
                WHERE later.account = s.account AND starts_with(later.statement_id, s.statement_id || '~')
            ) + 1 AS versions
            FROM connector.statements AS s WHERE account = :account AND statement_id = :id
        """),
        {"account": account, "id": statement_id},
    ).mappings()
    return next((dict(row) for row in rows), None)


def find_statements(connection: Connection, *, days: int) -> list[Row]:
    """Return all accounts' statements of the last `days` days, except those that still lack pages."""
    rows = connection.execute(
        text("""
            SELECT * FROM connector.statements
            WHERE last_day >= CURRENT_DATE - CAST(:days AS integer) AND NOT awaits_pages
            ORDER BY account, last_day, page, read_at
        """),
        {"days": days},
    )
    return [*rows.mappings()]


def find_statements_between(
    connection: Connection, account: str, first_day: date, last_day: date
) -> list[Row]:
    """
    Return an account's statements and pages that cover any of these days, in the order of reading.

    One that does not say when it begins covers the days from its first entry on: that is `earliest_day`.
    """
    rows = connection.execute(
        text("""
            SELECT s.*, least(s.first_day, e.first_day) AS earliest_day FROM connector.statements AS s
            LEFT JOIN (
                SELECT file, last_day, min(first_day) AS first_day FROM connector.extracts
                WHERE account = :account AND last_day >= :first AND first_day <= :last
                  AND first_day < last_day
                GROUP BY file, last_day
            ) AS e ON (e.file, e.last_day, s.last_day) = (s.file, s.last_day, s.first_day)
                AND (s.starts_at IS NULL OR s.starts_at >= s.last_day + 1)
            WHERE s.account = :account AND s.last_day >= :first AND least(s.first_day, e.first_day) <= :last
            ORDER BY s.read_at
        """),
        {"account": account, "first": first_day, "last": last_day},
    )
    return [*rows.mappings()]


def find_statements_since(connection: Connection, account: str, day: date) -> list[Row]:
    """Return an account's statements and pages from a day on, and those of the last day before it."""
    rows = connection.execute(
        text("""
            SELECT * FROM connector.statements WHERE account = :account AND last_day >= coalesce(
                (SELECT max(last_day) FROM connector.statements WHERE account = :account AND last_day < :day),
                :day)
        """),
        {"account": account, "day": day},
    )
    return [*rows.mappings()]


def find_around_waiting_pages(connection: Connection) -> list[Row]:
    """Return all statements and pages from a week before the oldest incomplete statement onwards."""
    since = connection.scalar(text("SELECT min(first_day) - 7 FROM connector.statements WHERE awaits_pages"))
    query = text("SELECT * FROM connector.statements WHERE last_day >= :since ORDER BY account, read_at")
    return [*connection.execute(query, {"since": since}).mappings()] if since else []


def complete_pages(connection: Connection, account: str, pages: Sequence[ReadStatement]) -> None:
    """Store the balances of a multi-page statement's pages, and mark them as ready to publish."""
    connection.execute(
        text("""
            UPDATE connector.statements
            SET awaits_pages = false, opening_minor = :opening, closing_minor = :closing
            WHERE account = :account AND statement_id = :id
        """),
        [
            {
                "account": account,
                "id": page.statement_id,
                "opening": page.opening_minor,
                "closing": page.closing_minor,
            }
            for page in pages
        ],
    )


def add_to_page(
    connection: Connection, account: str, statement_id: str, entries: int, net_minor: int
) -> None:
    """Add entries to a waiting page, whose opening balance had included them as repeats."""
    connection.execute(
        text("""
            UPDATE connector.statements
            SET entries = entries + :entries, net_minor = net_minor + :net,
                opening_minor = opening_minor - :net
            WHERE account = :account AND statement_id = :id
        """),
        {"account": account, "id": statement_id, "entries": entries, "net": net_minor},
    )


def delete_statements(connection: Connection, account: str, statement_ids: Collection[str]) -> None:
    connection.execute(
        text("DELETE FROM connector.statements WHERE account = :account AND statement_id = ANY(:ids)"),
        {"account": account, "ids": list(statement_ids)},
    )


def as_read_statement(row: Row) -> ReadStatement:
    fields = {name: row[name] for name in ReadStatement.__slots__ if name != "entries_minor"}
    return ReadStatement(**fields, entries_minor=int(row["net_minor"]))


# --- payers' accounts ---


# Table, key and encrypted column of every place that stores a payer's account.
_PAYERS = (("lines", "statement_line", "payer"), ("breakdowns", "id", "entry"))


def find_payers_under_old_keys(connection: Connection, current_prefix: bytes, *, limit: int) -> list[Row]:
    """Return payers' accounts that are encrypted under another key than the current one."""
    found: list[Row] = []
    # The prefix is indexed, and an index cannot search for `<>`.
    for (table, key, column), differs in product(_PAYERS, "<>"):
        prefix = f"substr({column}, 1, {len(current_prefix)})"
        rows = connection.execute(
            text(f"""
                SELECT {key} AS statement_line, {column} AS payer FROM connector.{table}
                WHERE {prefix} {differs} :prefix ORDER BY {prefix} LIMIT :limit FOR UPDATE
            """),
            {"prefix": current_prefix, "limit": limit - len(found)},
        )
        found += [dict(row) for row in rows.mappings()]
    return found


def renew_payers(connection: Connection, payers: Mapping[str, bytes]) -> None:
    for table, key, column in _PAYERS:
        connection.execute(
            text(f"""
                UPDATE connector.{table} AS stored SET {column} = renewed.payer
                FROM unnest(CAST(:keys AS text[]), CAST(:payers AS bytea[])) AS renewed (key, payer)
                WHERE stored.{key} = renewed.key
            """),
            {"keys": [*payers], "payers": [*payers.values()]},
        )
