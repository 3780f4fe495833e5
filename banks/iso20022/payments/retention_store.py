"""SQL for the connector's retention: the journal's payers and texts, and the files that have become old."""

from datetime import date, datetime
from typing import Final

from sqlalchemy import Connection, text

from banks.iso20022.payments.store import Row
from infra.postgres.lookups import FENCE

LINES_AT_ONCE: Final = 2_000

# For a line `l`: it is published, and Holdfast can send nothing back for it any more. A line that Holdfast
# lacks may still come, unless the connector has a database of its own, where only the age counts.
_IS_SETTLED: Final = """(l.told_at IS NOT NULL AND coalesce(
    (SELECT max(n.needed_until) < :now FROM entry_needs AS n
     WHERE (n.bank_id, n.statement_line, n.is_credit) = (:bank, l.statement_line, l.is_credit)),
    NOT EXISTS (SELECT FROM entry_needs WHERE bank_id = :bank)))"""
_IN_PAGE: Final = f"l.seq > :after AND l.seq <= :after + {LINES_AT_ONCE}"
_HAS: Final = {
    "payers": "(l.payer IS NOT NULL OR l.payer_masked IS NOT NULL)",
    "texts": "l.data ->> 'text' IS NOT NULL",
}


def find_last_line(connection: Connection) -> int:
    """Return the highest `seq` of the journal's lines."""
    return int(connection.execute(text("SELECT coalesce(max(seq), 0) FROM connector.lines")).scalar_one())


def delete_breakdowns(connection: Connection, *, before: datetime) -> None:
    """Delete the camt.054 entries, which name payers, that were read before a time."""
    connection.execute(text("DELETE FROM connector.breakdowns WHERE read_at < :before"), {"before": before})


def erase_remarks(connection: Connection) -> int:
    """Cut the bank's text from the summaries that releases up to 0.4.0 wrote; return how many."""
    return sum(
        connection.execute(
            text(f"""
                UPDATE connector.{table} SET sentence = regexp_replace(sentence, :remark, '\\1')
                WHERE sentence ~ :remark
            """),
            {"remark": "(payments refused|payments accepted|that it calls (?:[^(:]|:[^ ])*): .*$"},
        ).rowcount
        for table in ("payment_files", "received_files")
    )


def erase_payers(connection: Connection, bank_id: str, *, after: int, before: datetime, now: datetime) -> int:
    """Erase the payers of the settled lines in a page that were published before a time; return how many."""
    return connection.execute(
        text(f"""
            UPDATE connector.lines AS l SET payer = NULL, payer_masked = NULL
            WHERE {_IN_PAGE} AND l.told_at < :before AND {_HAS["payers"]} AND {_IS_SETTLED}
        """),
        {"bank": bank_id, "after": after, "before": before, "now": now},
    ).rowcount


def erase_texts(connection: Connection, bank_id: str, *, after: int, before: datetime, now: datetime) -> int:
    """
    Erase the texts of the settled lines in a page that were published before a time; return how many.

    A line's id stays, and the search for duplicates takes a missing text for an equal one.
    """
    return connection.execute(
        text(f"""
            UPDATE connector.lines AS l SET data = to_json(to_jsonb(l.data) - 'text')
            WHERE {_IN_PAGE} AND l.told_at < :before AND {_HAS["texts"]} AND {_IS_SETTLED}
        """),
        {"bank": bank_id, "after": after, "before": before, "now": now},
    ).rowcount


def find_oldest_unerased(connection: Connection, what: str, *, after: int) -> datetime | None:
    """Return the earliest publication, past or to come, of a page's lines that have `payers` or `texts`."""
    query = text(f"""
        SELECT min(coalesce(l.told_at, statement_timestamp())) FROM connector.lines AS l
        WHERE {_IN_PAGE} AND {_HAS[what]}
    """)
    return connection.execute(query, {"after": after}).scalar_one_or_none()


def find_pages(connection: Connection, file: str) -> range:
    """Return the pages that have a file's lines."""
    # As an aggregate over the table, this would walk all lines in `seq` order.
    lines = f"SELECT seq FROM connector.lines WHERE file = :file {FENCE}"
    query = text(f"SELECT coalesce(min(seq), 1), coalesce(max(seq), 0) FROM ({lines}) AS l")
    first, last = connection.execute(query, {"file": file}).one()
    return range(first - 1, last, LINES_AT_ONCE)


def has_open_credit(connection: Connection, bank_id: str, file: str, *, after: int, now: datetime) -> bool:
    """Return whether a file has an unsettled credit in a page of lines."""
    query = text(f"""
        SELECT count(*) FROM connector.lines AS l
        WHERE {_IN_PAGE} AND l.is_credit AND l.file = :file AND NOT {_IS_SETTLED}
    """)
    return bool(connection.scalar(query, {"bank": bank_id, "file": file, "after": after, "now": now}))


def find_periods(connection: Connection, file: str) -> list[Row]:
    """Return the accounts of a file's statements, each with the first and last day."""
    rows = connection.execute(
        text("""
            SELECT account, min(first_day) AS first_day, max(last_day) AS last_day
            FROM connector.statements WHERE file = :file GROUP BY account
        """),
        {"file": file},
    )
    return [*rows.mappings()]


def is_old_payment_file(connection: Connection, message_id: str, *, before: date) -> bool:
    """Return whether a payment file is submitted, and was to be executed before a day."""
    query = text("""
        SELECT stage = 'handed_over' AND execution_day < :before FROM connector.payment_files
        WHERE message_id = :id
    """)
    return bool(connection.scalar(query, {"id": message_id, "before": before}))


def find_pending(connection: Connection, message_id: str) -> set[str]:
    """Return the end-to-end ids of a file's payments that have no final status yet."""
    ids = connection.execute(
        text("SELECT end_to_end_id FROM connector.transfers WHERE message_id = :id AND state = 'pending'"),
        {"id": message_id},
    )
    return {*ids.scalars()}
