"""
The hash chain over postings and other records, and its signed heads.

A link hashes up to 5,000 rows and the previous link's hash, so changing, deleting or inserting a chained row
changes every later hash. The latest hash is signed with Holdfast's own key, which the database owner does not
have, and is exported: see `infra.crypto.chain_heads`. The relay builds the chain, because chaining in each
write would serialise all writers. Per-row hashes show which row changed.

Only rows below the snapshot's xmin are chained, because they are certain to be committed. Rows and links are
matched by id, never by transaction id, which changes in a restore on another server. `chain_records`
defines the records.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Final

from sqlalchemy import Connection, text

from accounting.journal.chain_records import RECORDS
from accounting.journal.safeguard_log import ENTRIES
from infra.crypto.chain_heads import Head, SignedHead
from infra.postgres.advisory_locks import AdvisoryLock, lock_key
from infra.postgres.engine import lift_time_outs

_POSTINGS_A_LINK: Final = 5_000
POSTINGS_AT_ONCE: Final = 50_000
HEADS_AT_ONCE: Final = 2_000
# Each search by id rereads everything that is already chained.
_TIMES_MORE_BY_ID: Final = 20
# Higher than any real transaction id: as the progress value, it forces a search by id for unchained rows.
_LARGEST_XID8: Final = 2**64 - 1

# A posting's content as one unambiguous line: no column can contain the separator. `xact` is omitted because
# it is specific to a server. A null account adds nothing, so postings older than that column keep their hash.
ROW_HASH: Final = """
    sha256(convert_to(concat_ws(chr(31), posting_id, kind, cause_id, shop_id, seller_id, currency, debit,
                                credit, amount_minor, extract(epoch FROM booked_at), account), 'UTF8'))
"""


def link_hash(previous: str, link_id: str, digest: str, total: str, sealed_at: str, *, subject: str) -> str:
    """SQL for a link's hash, from SQL expressions. A null subject (postings) adds nothing to the hash."""
    return (
        f"sha256(convert_to(concat_ws('|', 'holdfast-chain-1', encode({previous}, 'hex'), {link_id},"
        f" encode({digest}, 'hex'), {total}, extract(epoch FROM {sealed_at}), {subject}), 'UTF8'))"
    )


@dataclass(frozen=True, slots=True)
class _Chained:
    """
    A source of rows for the hash chain: a query (`row_id`, `row_hash`, `xact`) and its progress column.

    Only postings add to `total_postings`.
    """

    rows: str
    progress: str
    subject: str
    counted: int


_OF_POSTINGS: Final = _Chained(
    f"(SELECT posting_id AS row_id, {ROW_HASH} AS row_hash, xact FROM postings)",
    "chained_below",
    "CAST(NULL AS text)",
    1,
)
_OF_RECORDS: Final = _Chained(RECORDS, "records_below", "'records'", 0)
_OF_SAFEGUARDS: Final = _Chained(ENTRIES, "safeguards_below", "'safeguards'", 0)

_GENESIS: Final = "sha256(convert_to('holdfast-chain-1', 'UTF8'))"


def _write_links(chained: _Chained, chosen: str) -> str:
    total = f"c.total_postings + {chained.counted} * b.postings"
    next_hash = link_hash("c.hash", "c.link_id + 1", "b.digest", total, "sealed_at", subject=chained.subject)
    return f"""
        WITH RECURSIVE last AS (
            (SELECT link_id, hash, total_postings FROM chain_links ORDER BY link_id DESC LIMIT 1)
            UNION ALL
            SELECT 0, {_GENESIS}, 0 WHERE NOT EXISTS (SELECT FROM chain_links)
        ),
        numbered AS (
            SELECT row_id, row_hash, (row_number() OVER () - 1) / {_POSTINGS_A_LINK} + 1 AS block
            FROM {chained.rows} AS given
            WHERE {chosen}
        ),
        -- Unordered, because the link stores the order and the three aggregates read the same rows.
        blocks AS MATERIALIZED (
            SELECT block, count(*) AS postings, array_agg(row_id) AS posting_ids,
                   array_agg(row_hash) AS row_hashes, sha256(string_agg(row_hash, '')) AS digest
            FROM numbered GROUP BY block
        ),
        moment AS MATERIALIZED (SELECT clock_timestamp() AS sealed_at),
        chained AS (
            SELECT CAST(0 AS bigint) AS block, CAST(link_id AS bigint) AS link_id,
                   CAST(NULL AS bytea) AS previous_hash, hash,
                   CAST(total_postings AS bigint) AS total_postings
            FROM last
            UNION ALL
            SELECT b.block, c.link_id + 1, c.hash, {next_hash}, {total}
            FROM chained AS c JOIN blocks AS b ON b.block = c.block + 1 CROSS JOIN moment
        ),
        written AS (
            INSERT INTO chain_links (link_id, previous_hash, digest, total_postings, sealed_at, hash,
                                     posting_ids, row_hashes, subject)
            SELECT c.link_id, c.previous_hash, b.digest, c.total_postings, m.sealed_at, c.hash,
                   b.posting_ids, b.row_hashes, {chained.subject}
            FROM chained AS c JOIN blocks AS b ON b.block = c.block CROSS JOIN moment AS m
        )
        SELECT coalesce(sum(postings), 0) FROM blocks
    """


_NEW: Final = "xact >= CAST(CAST(:low AS text) AS xid8) AND xact < CAST(CAST(:high AS text) AS xid8)"
# Records written before records were chained have no transaction id.
_UNCHAINED: Final = """
    coalesce(xact < CAST(CAST(:high AS text) AS xid8), true) AND NOT EXISTS (
        SELECT FROM (SELECT unnest(posting_ids) AS row_id FROM chain_links
                     WHERE subject IS NOT DISTINCT FROM {subject}) AS member
        WHERE member.row_id = given.row_id)
    LIMIT :at_most
"""


def chain_postings(connection: Connection, *, at_most: int = POSTINGS_AT_ONCE) -> int:
    """
    Add the postings that are certainly committed to the hash chain; return how many.

    There is one writer at a time; a concurrent caller does nothing. A call chains about `at_most` postings at
    most, so a long backlog takes several transactions and bounded memory.
    """
    return _chain(connection, _OF_POSTINGS, at_most)


def chain_records(connection: Connection, *, at_most: int = POSTINGS_AT_ONCE) -> int:
    """Add new operator actions, statement entries, events and day records to the hash chain."""
    return _chain(connection, _OF_RECORDS, at_most)


def chain_safeguards(connection: Connection, *, at_most: int = POSTINGS_AT_ONCE) -> int:
    """Add new entries of the safeguard log (changes to keys, limits and other controls) to the hash chain."""
    return _chain(connection, _OF_SAFEGUARDS, at_most)


def _chain(connection: Connection, chained: _Chained, at_most: int) -> int:
    if not connection.execute(
        text("SELECT pg_try_advisory_xact_lock(:key)"), {"key": lock_key(connection, AdvisoryLock.CHAIN)}
    ).scalar_one():
        return 0
    # A separate statement, so that its snapshot is taken after the lock and sees the last writer's rows.
    low, high = connection.execute(
        text(f"""
            SELECT CAST(CAST({chained.progress} AS text) AS numeric),
                   CAST(CAST(pg_snapshot_xmin(pg_current_snapshot()) AS text) AS numeric)
            FROM chain_progress
        """)
    ).one()
    if low > high:
        return _chain_by_id(connection, chained, int(high), at_most * _TIMES_MORE_BY_ID)
    # A transaction's rows are chained together, even if there are more than `at_most`.
    last = connection.execute(
        text(f"""
            -- The casts are outside because rows skipped by OFFSET are still computed.
            SELECT CAST(CAST(xact AS text) AS numeric) FROM (
                SELECT xact FROM {chained.rows} AS given
                WHERE xact >= CAST(CAST(:low AS text) AS xid8) AND xact < CAST(CAST(:high AS text) AS xid8)
                ORDER BY xact OFFSET :before LIMIT 1
            ) AS last
        """),
        {"low": low, "high": high, "before": at_most - 1},
    ).scalar_one_or_none()
    end = int(high) if last is None else int(last) + 1
    count = connection.execute(text(_write_links(chained, _NEW)), {"low": int(low), "high": end}).scalar_one()
    if end > low:
        _set_progress(connection, chained, end)
    return int(count)


def _chain_by_id(connection: Connection, chained: _Chained, high: int, at_most: int) -> int:
    """
    Find unchained rows by id and chain them, when transaction ids cannot show the progress.

    Needed after a restore on a server with lower transaction ids, and for records written before records were
    chained.
    """
    lift_time_outs(connection)
    count = connection.execute(
        text(_write_links(chained, _UNCHAINED.format(subject=chained.subject))),
        {"high": high, "at_most": at_most},
    ).scalar_one()
    if count < at_most:
        _set_progress(connection, chained, high)
    return int(count)


def look_by_id_next(connection: Connection) -> None:
    """
    Make the next chaining run search for unchained rows by row id instead of by transaction id.

    Call this for a ledger restored from another server. The stored position can be recognized as that
    server's only until this server's transaction ids catch up; postings written by then would never be
    chained.
    """
    for chained in (_OF_POSTINGS, _OF_RECORDS, _OF_SAFEGUARDS):
        _set_progress(connection, chained, _LARGEST_XID8)


def is_progress_foreign(connection: Connection) -> bool:
    """Return whether the hash chain's stored position is a transaction id from another server."""
    return bool(
        connection.execute(
            text("""
                SELECT chained_below > pg_snapshot_xmax(pg_current_snapshot())
                       AND chained_below < CAST(CAST(:largest AS text) AS xid8)
                FROM chain_progress
            """),
            {"largest": _LARGEST_XID8},
        ).scalar_one()
    )


@dataclass(frozen=True, slots=True)
class Coverage:
    """How much of the ledger the chain covers; `is_exact` is False while postings are still matched by id."""

    postings: int
    chained: int
    signed: int
    links: int
    is_exact: bool


def read_coverage(connection: Connection, *, is_whole: bool = False) -> Coverage:
    """
    Count, in one snapshot, the postings in the ledger, in the chain, and below the last signed head.

    With `is_whole` (an audit found the chain intact), chained postings are not counted again.
    """
    row = connection.execute(
        text("""
            SELECT CASE WHEN is_exact AND :is_whole
                        THEN chained + (SELECT count(*) FROM postings WHERE xact >= chained_below)
                        ELSE (SELECT count(*) FROM postings) END AS postings,
                   chained, signed, links, is_exact
            FROM (
                SELECT coalesce((SELECT total_postings FROM chain_links ORDER BY link_id DESC LIMIT 1), 0)
                           AS chained,
                       coalesce((SELECT total_postings FROM chain_heads ORDER BY link_id DESC LIMIT 1), 0)
                           AS signed,
                       coalesce((SELECT max(link_id) FROM chain_links), 0) AS links
            ) AS chain
            LEFT JOIN (SELECT *, chained_below <= pg_snapshot_xmin(pg_current_snapshot()) AS is_exact
                       FROM chain_progress) AS progress ON true
        """),
        {"is_whole": is_whole},
    ).one()
    return Coverage(
        postings=row.postings, chained=row.chained, signed=row.signed, links=row.links, is_exact=row.is_exact
    )


def _set_progress(connection: Connection, chained: _Chained, below: int) -> None:
    connection.execute(
        text(f"UPDATE chain_progress SET {chained.progress} = CAST(CAST(:below AS text) AS xid8)"),
        {"below": below},
    )


def find_unsigned_head(connection: Connection, *, older_than: timedelta) -> Head | None:
    """Return the newest hash chain link if it is unsigned and the last signature is over `older_than` old."""
    row = connection.execute(
        text("""
            SELECT link_id, hash, total_postings FROM chain_links
            WHERE link_id > (SELECT coalesce(max(link_id), 0) FROM chain_heads)
              AND NOT EXISTS (
                  SELECT FROM (SELECT signed_at FROM chain_heads ORDER BY link_id DESC LIMIT 1) AS newest
                  WHERE signed_at > clock_timestamp() - :pause)
            ORDER BY link_id DESC LIMIT 1
        """),
        {"pause": older_than},
    ).one_or_none()
    return None if row is None else Head(row.link_id, bytes(row.hash), row.total_postings)


def write_signed_head(connection: Connection, signed: SignedHead) -> None:
    connection.execute(
        text("""
            INSERT INTO chain_heads (link_id, hash, total_postings, signed_at, kid, signature)
            VALUES (:link_id, :hash, :total_postings, :signed_at, :kid, :signature)
            ON CONFLICT DO NOTHING
        """),
        {
            "link_id": signed.head.link_id,
            "hash": signed.head.hash,
            "total_postings": signed.head.total_postings,
            "signed_at": signed.signed_at,
            "kid": signed.kid,
            "signature": signed.signature,
        },
    )


def find_signed_heads(connection: Connection, *, above: int = 0) -> list[SignedHead]:
    """Return the next page of signed heads with a link id over `above`, oldest first."""
    return [
        SignedHead(
            Head(row.link_id, bytes(row.hash), row.total_postings),
            row.signed_at.astimezone(UTC),
            row.kid,
            bytes(row.signature),
        )
        for row in connection.execute(
            text("""
                SELECT link_id, hash, total_postings, signed_at, kid, signature FROM chain_heads
                WHERE link_id > :above ORDER BY link_id LIMIT :limit
            """),
            {"above": above, "limit": HEADS_AT_ONCE},
        )
    ]


def find_newest_signed_head(connection: Connection) -> SignedHead | None:
    newest = connection.execute(text("SELECT coalesce(max(link_id), 1) FROM chain_heads")).scalar_one()
    heads = find_signed_heads(connection, above=newest - 1)
    return heads[-1] if heads else None


def find_links(connection: Connection, link_ids: Sequence[int]) -> dict[int, Head]:
    """Return hash chain links by id; missing links are omitted."""
    return {
        row.link_id: Head(row.link_id, bytes(row.hash), row.total_postings)
        for row in connection.execute(
            text("""
                SELECT link_id, hash, total_postings FROM chain_links
                WHERE link_id = ANY(CAST(:ids AS bigint[]))
            """),
            {"ids": list(link_ids)},
        )
    }


def find_link_before(connection: Connection, at: datetime) -> tuple[int, bytes]:
    """
    Return the id and hash of the newest link written by `at`, or the genesis hash if there is none.

    A posting is chained only after it is booked, so all postings in that link were booked by `at`.
    """
    row = connection.execute(
        text(f"""
            (SELECT link_id, hash FROM chain_links WHERE sealed_at <= :at
             ORDER BY sealed_at DESC, link_id DESC LIMIT 1)
            UNION ALL
            SELECT 0, {_GENESIS}
            LIMIT 1
        """),
        {"at": at},
    ).one()
    return row.link_id, bytes(row.hash)


# --- audit checks ---

LINKS_FOLLOW_EACH_OTHER: Final = f"""
    SELECT 'link ' || link_id AS example,
           link_id <> coalesce(lag(link_id) OVER chain, 0) + 1
           OR previous_hash <> coalesce(lag(hash) OVER chain, {_GENESIS})
           OR total_postings <> coalesce(lag(total_postings) OVER chain, 0)
                                + CASE WHEN subject IS NULL THEN cardinality(posting_ids) ELSE 0 END
           OR digest <> (SELECT sha256(string_agg(row_hash, '' ORDER BY place))
                         FROM unnest(row_hashes) WITH ORDINALITY AS member(row_hash, place))
           OR hash <> {
    link_hash("previous_hash", "link_id", "digest", "total_postings", "sealed_at", subject="subject")
}
           AS broken
    FROM chain_links WINDOW chain AS (ORDER BY link_id)
    UNION ALL
    SELECT 'signed link ' || h.link_id, l.hash IS DISTINCT FROM h.hash
    FROM chain_heads AS h LEFT JOIN chain_links AS l USING (link_id)
"""

# One row per chained posting: deleted, changed, or chained twice. The full join, with unchained postings
# filtered out afterwards, forces a scan of both sides: the planner cannot estimate array lengths and would
# otherwise look up millions of postings one by one.
CHAINED_POSTINGS_ARE_UNCHANGED: Final = f"""
    SELECT 'posting ' || member.posting_id || ' of link ' || link_id
           || CASE WHEN p.posting_id IS NULL THEN ' is gone' ELSE ' was changed' END AS example,
           p.posting_id IS NULL OR member.row_hash <> p.now_hash AS broken
    FROM (
        SELECT link_id, one.posting_id, one.row_hash
        FROM chain_links CROSS JOIN LATERAL unnest(posting_ids, row_hashes) AS one(posting_id, row_hash)
        WHERE subject IS NULL
    ) AS member
    FULL JOIN (SELECT posting_id, {ROW_HASH} AS now_hash FROM postings) AS p
        ON p.posting_id = member.posting_id
    WHERE coalesce(link_id, 0) > 0
"""

# Skipped from a restore on another server until the relay's first round: transaction ids are meaningless.
PAST_POSTINGS_ARE_CHAINED: Final = """
    SELECT 'posting ' || p.posting_id || ' was put in' AS example, member.posting_id IS NULL AS broken
    FROM chain_progress
    JOIN postings AS p ON p.xact < chained_below AND chained_below <= pg_snapshot_xmin(pg_current_snapshot())
    LEFT JOIN (SELECT unnest(posting_ids) AS posting_id FROM chain_links WHERE subject IS NULL) AS member
        ON member.posting_id = p.posting_id
"""
