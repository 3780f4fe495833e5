"""SQL for statement entries about our own instructions, and for the cursor into the bank's returns."""

from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass
from typing import Final
from uuid import UUID

import structlog
from sqlalchemy import Connection, text

from accounting.reconciliation.suspense import is_unmatched_credit_sql, is_unmatched_debit_sql
from infra.crypto.encryption import Vault
from infra.crypto.witnesses import is_cursor_witnessed, witness_cursor
from ledger.ids import derive_id, refund_part_id
from ledger.postings import PostingKind
from workers.payout.refunds.store import RefundAttempt, find_attempts
from workers.payout.transfers.decisions import Instruction, ReportedEntry

log = structlog.get_logger(__name__)

_FEED: Final = "returns"


@dataclass(frozen=True, slots=True)
class LockedEntry:
    """A locked statement entry in suspense that refers to one of our bank instructions."""

    line_id: UUID
    end_to_end_id: str
    reported: ReportedEntry


# Debits before credits: a transfer and its return may arrive together.
_TABLES: Final = (
    ("bank_debits", "debit_id", "transfer", is_unmatched_debit_sql("bank_debits")),
    ("bank_credits", "credit_id", "transfer_return", is_unmatched_credit_sql("bank_credits")),
)


def lock_lines(connection: Connection, line_ids: Collection[UUID]) -> list[LockedEntry]:
    """Lock entries that are not yet booked, debits before credits, each in id order."""
    return [
        LockedEntry(
            row.line_id,
            row.end_to_end_id or "",
            ReportedEntry(
                row.amount_minor, row.currency, row.cash_account, came_back=kind == "transfer_return"
            ),
        )
        for table, id_, kind, in_suspense in _TABLES
        for row in connection.execute(
            text(f"""
                SELECT {id_} AS line_id, end_to_end_id, amount_minor, currency, cash_account FROM {table}
                WHERE {id_} = ANY(CAST(:ids AS uuid[])) AND kind = '{kind}' AND {in_suspense}
                ORDER BY {id_} FOR UPDATE
            """),
            {"ids": list(line_ids)},
        )
    ]


def find_instructions(connection: Connection, end_to_end_ids: Collection[str]) -> dict[str, Instruction]:
    """Return the instructions submitted under these ids: payouts, refunds and credit returns."""
    found = {
        row.end_to_end_id: Instruction(
            amount_minor=row.amount_minor,
            currency=row.currency,
            cash_account=row.cash_account,
            returned_minor=row.returned_minor,
            left_no_account=row.cash_account is None and row.was_sent,
        )
        for row in connection.execute(
            text("""
                SELECT t.end_to_end_id, p.amount_minor, p.currency, t.cash_account,
                       CASE t.state WHEN 'returned' THEN coalesce(t.returned_minor, p.amount_minor) END
                           AS returned_minor, t.state <> 'ready' AS was_sent
                FROM transfers AS t JOIN payouts AS p ON p.payout_id = t.payout_id
                WHERE t.end_to_end_id = ANY(CAST(:ids AS text[]))
                UNION ALL
                SELECT end_to_end_id, amount_minor, currency, cash_account,
                       CASE state WHEN 'returned' THEN coalesce(returned_minor, amount_minor) END,
                       state <> 'ready'
                FROM credit_returns WHERE end_to_end_id = ANY(CAST(:ids AS text[]))
            """),
            {"ids": list(end_to_end_ids)},
        )
    }
    return found | _find_refunds(connection, [id_ for id_ in end_to_end_ids if id_ not in found])


def is_at_the_bank(connection: Connection, end_to_end_id: str) -> bool:
    """Return whether the bank has accepted or paid the instruction with this id, and not returned it."""
    sent = " UNION ALL ".join(
        f"SELECT FROM {table} WHERE end_to_end_id = :id AND state IN ('submitted', 'settled')"
        for table in ("transfers", "refunds", "credit_returns")
    )
    return bool(connection.execute(text(f"SELECT EXISTS ({sent})"), {"id": end_to_end_id}).scalar_one())


def _find_refunds(connection: Connection, end_to_end_ids: Sequence[str]) -> dict[str, Instruction]:
    """
    Return refund attempts as submitted, including earlier ones.

    The refund's row has the outstanding amount; the ledger has the amounts sent and returned under each id.
    """
    attempts = find_attempts(connection, end_to_end_ids)
    moved = {
        (row.refund_key, row.attempt, row.kind): row
        for row in connection.execute(
            text("""
                SELECT given.refund_key, given.attempt, p.kind, CAST(sum(p.amount_minor) AS bigint) AS minor,
                       max(p.account) AS account
                FROM unnest(CAST(:ids AS uuid[]), CAST(:keys AS uuid[]), CAST(:attempts AS integer[]))
                    AS given(posting_id, refund_key, attempt)
                JOIN postings AS p ON p.posting_id = given.posting_id
                GROUP BY given.refund_key, given.attempt, p.kind
            """),
            _postings_of(attempts.values()),
        )
    }
    instructions: dict[str, Instruction] = {}
    for end_to_end_id, attempt in attempts.items():
        settled = moved.get((attempt.refund_key, attempt.attempt, PostingKind.REFUND_SETTLED))
        returned = moved.get((attempt.refund_key, attempt.attempt, PostingKind.REFUND_RETURNED))
        if settled is None and attempt.is_over:
            continue
        account = settled.account if settled else attempt.cash_account
        instructions[end_to_end_id] = Instruction(
            amount_minor=settled.minor if settled else attempt.open_minor,
            currency=attempt.currency,
            cash_account=account,
            returned_minor=returned.minor if returned else None,
            left_no_account=account is None and attempt.was_sent,
            is_over=attempt.is_over,
        )
    return instructions


def _postings_of(attempts: Iterable[RefundAttempt]) -> dict[str, list[object]]:
    """Return the ids of these refund attempts' settlement and return postings, as query parameters."""
    postings = [
        (derive_id(kind, refund_part_id(attempt.refund_key, hold_id, attempt.attempt)), attempt)
        for attempt in attempts
        for hold_id in attempt.hold_ids
        for kind in (PostingKind.REFUND_SETTLED, PostingKind.REFUND_RETURNED)
    ]
    return {
        "ids": [posting_id for posting_id, _ in postings],
        "keys": [attempt.refund_key for _, attempt in postings],
        "attempts": [attempt.attempt for _, attempt in postings],
    }


def find_reconciled(connection: Connection, end_to_end_ids: Collection[str]) -> set[tuple[str, bool]]:
    """Return (end-to-end id, is a return) for each of these instructions' reconciled statement entries."""
    return {
        (row.end_to_end_id, row.came_back)
        for row in connection.execute(
            text("""
                SELECT end_to_end_id, false AS came_back FROM bank_debits
                WHERE booked_as = 'transfer' AND end_to_end_id = ANY(CAST(:ids AS text[]))
                UNION ALL
                SELECT end_to_end_id, true FROM bank_credits
                WHERE booked_as = 'transfer_return' AND end_to_end_id = ANY(CAST(:ids AS text[]))
            """),
            {"ids": list(end_to_end_ids)},
        )
    }


def count_banks(connection: Connection) -> int:
    return int(connection.execute(text("SELECT count(*) FROM banks")).scalar_one())


def read_cursor(connection: Connection, vault: Vault) -> int:
    """
    Return the cursor position.

    If the position does not match its MAC, the list is read from the start; returns that are already
    booked are recognised.
    """
    row = connection.execute(
        text("SELECT position, witness FROM bank_cursors WHERE feed = :feed"), {"feed": _FEED}
    ).one_or_none()
    if row is None or is_cursor_witnessed(vault, _FEED, row.position, row.witness):
        return 0 if row is None else int(row.position)
    log.error("returns_read_anew", moved_to=row.position)
    connection.execute(
        text("""
            UPDATE bank_cursors SET position = :position, witness = :witness
            WHERE feed = :feed AND position = :found
        """),
        {
            "feed": _FEED,
            "position": 0,
            "witness": witness_cursor(vault, _FEED, 0),
            "found": row.position,
        },
    )
    return 0


def advance_cursor(connection: Connection, vault: Vault, position: int) -> None:
    """Advance the cursor; a late writer never moves it back."""
    connection.execute(
        text("""
            INSERT INTO bank_cursors (feed, position, witness) VALUES (:feed, :position, :witness)
            ON CONFLICT (feed) DO UPDATE SET position = excluded.position, witness = excluded.witness
            WHERE bank_cursors.position < excluded.position
        """),
        {"feed": _FEED, "position": position, "witness": witness_cursor(vault, _FEED, position)},
    )
