"""
Hash chain records other than postings: operator actions, statement entries, events, day records, archives.

Only immutable columns are hashed: a credit may be matched to its order later without changing its hash.
Answers to shops' queries are excluded, because they are deleted after a week.
"""

from typing import Final

from sqlalchemy import Connection, text

from infra.postgres.tables import IS_ANSWER

# The relay chains every ten seconds; a relay that is down for this long pages an operator anyway.
CHAINED_WITHIN: Final = "interval '1 hour'"
_TABLES: Final = (
    "operator_actions",
    "bank_credits",
    "bank_debits",
    "events",
    "day_records",
    "safeguard_changes",
    "archives",
)


def _hash(*columns: str) -> str:
    """SQL for a row's hash, over JSON so that column boundaries are unambiguous."""
    return f"sha256(convert_to(CAST(json_build_array({', '.join(columns)}) AS text), 'UTF8'))"


def _epoch(column: str) -> str:
    return f"extract(epoch FROM {column})"


_OF_A_LINE: Final = (
    "bank_id",
    "statement_line",
    "encode(content_hash, 'hex')",
    "bank_reference",
    "amount_minor",
    "currency",
    _epoch("booked_at"),
    _epoch("received_at"),
)

# There are two events per order, so this hash avoids JSON at half the cost. No column is null and JSON text
# cannot contain the separator, so the encoding is unambiguous.
_HASH_OF_AN_EVENT: Final = f"""
    sha256(convert_to(concat_ws(chr(31), 'event', event_id, shop_id, type, {_epoch("occurred_at")}, data),
                      'UTF8'))
"""

_HASH_OF_AN_ACTION: Final = _hash(
    "'action'",
    "action_id",
    _epoch("acted_at"),
    "operator",
    "action",
    "subject",
    "reason",
    "CAST(details AS text)",
    "database_login",
    "proposal_id",
)
_HASH_OF_A_DAY: Final = _hash(
    "'day'",
    "record_id",
    "kind",
    "subject",
    "currency",
    "day",
    "number",
    "statements",
    "verdict",
    "difference_minor",
    "paused_payouts",
    "CAST(content AS text)",
    _epoch("recorded_at"),
    "CAST(carried AS text)",
)
_HASH_OF_AN_ARCHIVE: Final = _hash(
    "'archive'",
    "archive_id",
    "kind",
    _epoch("since"),
    _epoch("until"),
    "row_count",
    "places",
    "encode(file_hash, 'hex')",
    "encode(evidence_hash, 'hex')",
    "link_id",
    _epoch("archived_at"),
    "kid",
    "encode(signature, 'hex')",
)

# An action's number is zero-padded to a UUID.
RECORDS: Final = f"""(
    SELECT CAST(lpad(to_hex(action_id), 32, '0') AS uuid) AS row_id, xact, acted_at AS moment,
           'action ' || action_id AS name,
           {_HASH_OF_AN_ACTION} AS row_hash
    FROM operator_actions
    UNION ALL
    SELECT credit_id, xact, received_at, 'credit ' || bank_id || '/' || statement_line,
           {_hash("'credit'", "credit_id", *_OF_A_LINE)}
    FROM bank_credits
    UNION ALL
    SELECT debit_id, xact, received_at, 'debit ' || bank_id || '/' || statement_line,
           {_hash("'debit'", "debit_id", *_OF_A_LINE, "reason")}
    FROM bank_debits
    UNION ALL
    SELECT event_id, xact, occurred_at, type || ' ' || event_id,
           {_HASH_OF_AN_EVENT}
    FROM events WHERE NOT {IS_ANSWER}
    UNION ALL
    SELECT record_id, xact, recorded_at,
           concat_ws(' ', kind, nullif(subject, ''), 'of', day, 'number', number),
           {_HASH_OF_A_DAY}
    FROM day_records
    UNION ALL
    SELECT archive_id, xact, archived_at, 'archive ' || archive_id,
           {_HASH_OF_AN_ARCHIVE}
    FROM archives
)"""


def make_records_ours(connection: Connection) -> None:
    """Replace another server's transaction ids in records with the id of the caller's transaction."""
    for table in _TABLES:
        connection.execute(
            text(f"UPDATE {table} SET xact = pg_current_xact_id() WHERE xact >= pg_current_xact_id()")
        )


# --- audit checks ---

_MEMBERS: Final = "SELECT unnest(posting_ids) AS row_id FROM chain_links WHERE subject = 'records'"

# A deleted record can be named only by its id; an action's id is its number. Events that retention
# deleted are excused one by one, by their places in their links.
CHAINED_RECORDS_ARE_UNCHANGED: Final = f"""
    SELECT CASE WHEN r.row_id IS NOT NULL THEN r.name || ' of link ' || link_id || ' was changed'
                WHEN member.row_id < '00000000-0000-0001-0000-000000000000' THEN
                    'action '
                    || CAST(CAST('x' || right(CAST(member.row_id AS text), 12) AS bit(48)) AS bigint)
                    || ' of link ' || link_id || ' is gone'
                ELSE 'record ' || member.row_id || ' of link ' || link_id || ' is gone' END AS example,
           r.row_id IS NULL OR member.row_hash <> r.row_hash AS broken
    FROM chain_links
    LEFT JOIN (
        SELECT CAST(one.key AS bigint) AS link_id, CAST(one.value AS bit varying) AS places
        FROM archives CROSS JOIN LATERAL json_each_text(CAST(archives.places AS json)) AS one
        WHERE kind = 'events' AND removed_at IS NOT NULL
    ) AS removed USING (link_id)
    CROSS JOIN LATERAL unnest(posting_ids, row_hashes) WITH ORDINALITY AS member(row_id, row_hash, place)
    LEFT JOIN {RECORDS} AS r ON r.row_id = member.row_id
    WHERE subject = 'records'
      AND substring(removed.places FROM CAST(member.place AS integer) FOR 1) IS DISTINCT FROM B'1'
"""

# Skipped until the relay's first round after a restore, or after the release that began chaining records.
PAST_RECORDS_ARE_CHAINED: Final = f"""
    SELECT r.name || ' was put in' AS example,
           member.row_id IS NULL AND (
               coalesce(r.xact < records_below, true)
               OR (r.xact >= pg_snapshot_xmax(pg_current_snapshot())
                   AND r.xact IS DISTINCT FROM pg_current_xact_id_if_assigned())) AS broken
    FROM chain_progress
    JOIN {RECORDS} AS r ON records_below <= pg_snapshot_xmin(pg_current_snapshot())
    LEFT JOIN ({_MEMBERS}) AS member ON member.row_id = r.row_id
"""

# While transaction ids are unusable, the relay is about to search by id, unless chaining stopped long ago.
IS_CHAINING: Final = f"""
    ({{progress}} > pg_snapshot_xmin(pg_current_snapshot())
     AND EXISTS (SELECT FROM chain_links WHERE sealed_at > transaction_timestamp() - {CHAINED_WITHIN}))
"""
RECORDS_ARE_CHAINED_IN_TIME: Final = f"""
    SELECT r.name || ' of ' || r.moment || ' is in no link',
           member.row_id IS NULL AND r.moment < transaction_timestamp() - {CHAINED_WITHIN}
    FROM chain_progress
    JOIN {RECORDS} AS r ON NOT {IS_CHAINING.format(progress="records_below")}
    LEFT JOIN ({_MEMBERS}) AS member ON member.row_id = r.row_id
"""
