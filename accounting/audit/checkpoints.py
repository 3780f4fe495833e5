"""
The audit checkpoint, which lets the next audit skip rows that are already verified.

A checkpoint records how far the audit got, which checks ran, and digests of the balance subtotals. It is
signed like the hash chain's heads, so database access alone is not enough to make an audit skip rows.
Flagging the rows themselves as verified would add writes that the database owner could forge.
"""

import hashlib
import json
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Final

from sqlalchemy import Connection, text

from accounting.audit.changed_rows import OVERLAP, Since
from accounting.audit.invariants.check import Check
from accounting.journal.chain import find_links
from infra.crypto.chain_heads import Head

_SUBTOTALS: Final = {
    "sealed_subtotals_equal_postings": (
        "subtotals",
        "shop_id, seller_id, currency, kind, debit, credit",
        "sum(amount_minor)",
        "true",
    ),
    "cash_subtotals_equal_postings": (
        "cash_subtotals",
        "shop_id, account, currency",
        "sum(CASE debit WHEN 'bank_cash' THEN amount_minor ELSE -amount_minor END)",
        "account IS NOT NULL",
    ),
}


@dataclass(frozen=True, slots=True)
class Checkpoint:
    """
    The checkpoint of one audit.

    `sums` are digests of the subtotals at `horizon`, by check name. `statements` is a digest of all checks,
    because a new check has verified nothing yet.
    """

    head: Head
    proven_at: datetime
    postings_below: int
    records_below: int
    horizon: int
    sums: Mapping[str, str]
    statements: str
    read_in_full_at: datetime

    @property
    def since(self) -> Since:
        """The point from which the next audit reads."""
        return Since(self.proven_at - OVERLAP, self.postings_below, self.records_below)

    def write(self) -> str:
        """Serialise the checkpoint to the JSON text that is signed."""
        return json.dumps(
            {
                "link": self.head.link_id,
                "hash": self.head.hash.hex(),
                "total_postings": self.head.total_postings,
                "proven_at": self.proven_at.isoformat(),
                "postings_below": self.postings_below,
                "records_below": self.records_below,
                "horizon": self.horizon,
                "sums": dict(self.sums),
                "statements": self.statements,
                "read_in_full_at": self.read_in_full_at.isoformat(),
            },
            sort_keys=True,
        )


def read_mark(content: str) -> Checkpoint:
    """
    Parse a checkpoint that `Checkpoint.write` serialised.

    Raises:
        ValueError, KeyError, TypeError: the text is not a valid checkpoint.
    """
    given = json.loads(content)
    return Checkpoint(
        head=Head(int(given["link"]), bytes.fromhex(given["hash"]), int(given["total_postings"])),
        proven_at=datetime.fromisoformat(given["proven_at"]),
        postings_below=int(given["postings_below"]),
        records_below=int(given["records_below"]),
        horizon=int(given["horizon"]),
        sums=dict(given["sums"]),
        statements=str(given["statements"]),
        read_in_full_at=datetime.fromisoformat(given["read_in_full_at"]),
    )


def digest_of(checks: Iterable[Check]) -> str:
    """Return a digest that identifies this set of checks."""
    lines = sorted(f"{check.name}\n{check.statement}" for check in checks)
    return hashlib.sha256("\0".join(lines).encode()).hexdigest()


def measure(
    connection: Connection, head: Head, checks: Iterable[Check], *, read_in_full_at: datetime | None
) -> Checkpoint | None:
    """
    Build a checkpoint for the audit of this snapshot.

    Return None if the stored transaction ids are not usable yet, as after a restore on another server.

    Args:
        connection: In the audit's own transaction.
        head: The newest signed chain head.
        checks: The checks that passed.
        read_in_full_at: The time of the last full audit; None means now.
    """
    row = connection.execute(
        text("""
            SELECT transaction_timestamp() AS proven_at,
                   CAST(CAST(chained_below AS text) AS numeric) AS postings_below,
                   CAST(CAST(records_below AS text) AS numeric) AS records_below,
                   CAST(CAST(horizon AS text) AS numeric) AS horizon,
                   greatest(chained_below, records_below, horizon) <= pg_snapshot_xmin(pg_current_snapshot())
                       AS is_usable
            FROM chain_progress, seal
        """)
    ).one()
    if not row.is_usable:
        return None
    proven_at = row.proven_at.astimezone(UTC)
    horizon = int(row.horizon)
    return Checkpoint(
        head=head,
        proven_at=proven_at,
        postings_below=int(row.postings_below),
        records_below=int(row.records_below),
        horizon=horizon,
        sums={name: _sum_up(connection, name, horizon)[1] for name in _SUBTOTALS},
        statements=digest_of(checks),
        read_in_full_at=read_in_full_at or proven_at,
    )


def fits(connection: Connection, mark: Checkpoint, checks: Iterable[Check]) -> bool:
    """Return whether a checkpoint still applies: the database has its history and the checks are the same."""
    return (
        mark.statements == digest_of(checks)
        and find_links(connection, [mark.head.link_id]).get(mark.head.link_id) == mark.head
        and bool(
            connection.execute(
                text("""
                    SELECT CAST(:proven_at AS timestamptz) <= clock_timestamp()
                       AND CAST(CAST(:postings AS text) AS xid8) <= chained_below
                       AND CAST(CAST(:records AS text) AS xid8) <= records_below
                       AND CAST(CAST(:horizon AS text) AS xid8) <= horizon
                       AND greatest(chained_below, records_below, horizon)
                           <= pg_snapshot_xmin(pg_current_snapshot())
                    FROM chain_progress, seal
                """),
                {
                    "proven_at": mark.proven_at,
                    "postings": mark.postings_below,
                    "records": mark.records_below,
                    "horizon": mark.horizon,
                },
            ).scalar_one()
        )
    )


def compare_sums(connection: Connection, mark: Checkpoint) -> dict[str, int]:
    """
    Return the number of subtotals, by check name, for the subtotal tables that still match the checkpoint.

    Postings rolled up after the checkpoint are subtracted before the comparison.

    A check that is missing from the result must sum all postings.
    """
    found = {name: _sum_up(connection, name, mark.horizon) for name in _SUBTOTALS}
    return {name: count for name, (count, digest) in found.items() if digest == mark.sums.get(name)}


def _sum_up(connection: Connection, name: str, horizon: int) -> tuple[int, str]:
    """Return the count and digest of a table's subtotals as they were at transaction id `horizon`."""
    table, keys, summed, chosen = _SUBTOTALS[name]
    row = connection.execute(
        text(f"""
            SELECT count(*) AS subtotals,
                   encode(sha256(coalesce(string_agg(line, '' ORDER BY line), '')), 'hex') AS digest
            FROM (
                SELECT sha256(convert_to(
                           concat_ws(chr(31), {keys}, coalesce(total_minor, 0) - coalesce(since_then, 0)),
                           'UTF8')) AS line
                FROM public.{table} FULL JOIN (
                    SELECT {keys}, {summed} AS since_then FROM public.postings
                    WHERE xact >= CAST(CAST(:horizon AS text) AS xid8) AND xact < (SELECT horizon FROM seal)
                      AND {chosen}
                    GROUP BY {keys}
                ) AS sealed USING ({keys})
                WHERE coalesce(total_minor, 0) <> coalesce(since_then, 0)
            ) AS lines
        """),
        {"horizon": horizon},
    ).one()
    return int(row.subtotals), str(row.digest)


# --- storage ---


@dataclass(frozen=True, slots=True)
class SignedMark:
    """A stored audit checkpoint: its text and Holdfast's signature over it."""

    content: str
    kid: str
    signature: bytes


def find_newest_mark(connection: Connection, *, is_progress: bool = False) -> SignedMark | None:
    """Return the newest checkpoint, or an interrupted audit's progress. The caller verifies the signature."""
    row = connection.execute(
        text("""
            SELECT content, kid, signature FROM proven_marks WHERE is_progress = :is_progress
            ORDER BY mark_id DESC LIMIT 1
        """),
        {"is_progress": is_progress},
    ).one_or_none()
    return None if row is None else SignedMark(row.content, row.kid, bytes(row.signature))


def write_mark(connection: Connection, signed: SignedMark) -> None:
    """Store an audit checkpoint, with the database login that ran the audit."""
    connection.execute(
        text("SELECT note_proven(:content, :kid, :signature)"),
        {"content": signed.content, "kid": signed.kid, "signature": signed.signature},
    )


def write_progress(connection: Connection, signed: SignedMark | None) -> None:
    """Replace the stored progress of an audit; pass None when the audit has finished."""
    connection.execute(
        text("SELECT note_progress(CAST(:content AS text), CAST(:kid AS text), CAST(:signature AS bytea))"),
        {
            "content": signed and signed.content,
            "kid": signed and signed.kid,
            "signature": signed and signed.signature,
        },
    )


def find_last_full_audit(connection: Connection, mark: Checkpoint | None) -> str | None:
    """Return the time of the last full audit in UTC, such as `2026-12-18 19:00`."""
    found: str | None = connection.execute(
        text("""
            SELECT to_char(max(acted_at) AT TIME ZONE 'UTC', 'YYYY-MM-DD HH24:MI') FROM operator_actions
            WHERE action = 'audited_in_full'
        """),
    ).scalar_one()
    of_mark = f"{mark.read_in_full_at:%Y-%m-%d %H:%M}" if mark else None
    return max(filter(None, (found, of_mark)), default=None)


def record_full_audit(connection: Connection, *, messages: int, ok: bool) -> None:
    """Record a full audit under this login, for the alert on audit age."""
    connection.execute(text("SELECT note_full_audit(:messages, :ok)"), {"messages": messages, "ok": ok})


def find_failures(connection: Connection) -> set[str]:
    """Return the checks that failed in the last audit."""
    return set(connection.scalars(text("SELECT check_name FROM audit_failures")))


def record_failures(connection: Connection, checks: Iterable[str]) -> None:
    """Replace the checks that failed in the last audit, which the console's to-do list shows."""
    connection.execute(text("SELECT note_audit_failures(CAST(:checks AS text[]))"), {"checks": [*checks]})
