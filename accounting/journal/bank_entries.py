"""Finds the bank entry that caused or confirms each cash posting."""

from collections.abc import Collection, Sequence
from datetime import date, datetime
from typing import Final, NamedTuple
from uuid import UUID

from sqlalchemy import Connection, text

from accounting.audit.invariants.check import derived_id, has_prefix, posting_of, prefix_of
from accounting.journal.booked_postings import BookedPosting
from accounting.reconciliation.store import REFUND_END_TO_END_ID, REFUND_PART, RETURN_PART
from accounting.reconciliation.suspense import IS_OPEN_CREDIT, IS_OPEN_DEBIT
from infra.postgres.lookups import FENCE
from infra.postgres.references import comparable_sql
from ledger.accounts import AccountKind
from ledger.postings import PostingKind


class BankEntry(NamedTuple):
    """A posting's entry, named `bank/entry`. `matched_at` is when the ledger linked the two."""

    name: str
    day: date
    received_at: datetime
    matched_at: datetime


def _entries_sql(table: str, key: str, is_open: str) -> str:
    # As in reconciliation, an entry's day is clamped to the period of its statement.
    return f"""
        SELECT e.{key} AS entry_id, e.bank_id, e.account_key, e.statement_line, e.currency, e.is_open,
               e.cash_account IS NOT NULL AND s.last_day IS NULL AS awaits_statement,
               greatest(least(CAST(e.booked_at AT TIME ZONE 'UTC' AS date), s.last_day), s.first_day) AS day,
               CASE WHEN e.part_of IS NULL THEN e.received_at ELSE (
                   SELECT received_at FROM {table} WHERE (bank_id, statement_line) = (e.bank_id, e.part_of)
               ) END AS received_at
        FROM (SELECT *, {comparable_sql("account")} AS account_key, {is_open} AS is_open FROM {table}) AS e
        LEFT JOIN bank_statements AS s
            ON (s.bank_id, s.account_key, s.statement_id) = (e.bank_id, e.account_key, e.statement_id)
           AND coalesce(s.closed_at, statement_timestamp()) < :before
    """


# All credits and debits, dated by the statements that were known at `:before`.
ENTRIES: Final = f"""(
    {_entries_sql("bank_credits", "credit_id", IS_OPEN_CREDIT)}
    UNION ALL {_entries_sql("bank_debits", "debit_id", IS_OPEN_DEBIT)}
) AS entry"""
_IDS: Final = "unnest(CAST(:ids AS uuid[])) AS id"
_BY_ID: Final = f"""
    SELECT id, found.* FROM {_IDS} CROSS JOIN LATERAL (
        SELECT bank_id || '/' || statement_line AS name, day, received_at FROM {ENTRIES}
        WHERE entry_id = id LIMIT 1
    ) AS found
"""
# The other causes of cash postings: our transfers, and later bookings of an entry.
_OTHER_CAUSES: Final = f"""
    SELECT found.* FROM (SELECT DISTINCT {prefix_of("id")} AS prefix FROM {_IDS}) AS prefixes
    CROSS JOIN LATERAL (
        SELECT payout_id AS cause_id, end_to_end_id, CAST(NULL AS uuid) AS entry_id FROM transfers
        WHERE {has_prefix("payout_id")}
        UNION ALL
        SELECT return_id, end_to_end_id, NULL FROM credit_returns WHERE {has_prefix("return_id")}
        UNION ALL
        SELECT {REFUND_PART}, {REFUND_END_TO_END_ID}, NULL
        FROM refunds AS r, generate_series(0, r.attempt) AS tried(attempt),
             LATERAL (SELECT * FROM refund_parts WHERE refund_key = r.refund_key {FENCE}) AS part
        WHERE {has_prefix("r.refund_key")}
        UNION ALL
        SELECT {RETURN_PART}, r.end_to_end_id, NULL
        FROM credit_returns AS r,
             LATERAL (SELECT * FROM refund_parts WHERE refund_key = r.refund_key {FENCE}) AS part
        WHERE {has_prefix("return_id")}
        UNION ALL
        SELECT {derived_id("'match_undone' || chr(58) || n - 1", "credit_id")}, NULL, credit_id
        FROM bank_credits, generate_series(1, cardinality(freed_from)) AS n
        WHERE {has_prefix("credit_id")} AND freed_from <> '{{}}'
        UNION ALL
        SELECT {derived_id("kind", "entry_id")}, NULL, entry_id
        FROM (SELECT credit_id AS entry_id FROM bank_credits WHERE {has_prefix("credit_id")}
              UNION ALL SELECT debit_id FROM bank_debits WHERE {has_prefix("debit_id")}) AS entry,
             unnest(ARRAY['account_told', 'account_proved']) AS kind
        {FENCE}
    ) AS found
"""
_CONFIRMS: Final = "end_to_end_id = id AND booked_as IN ('transfer', 'transfer_return')"
# An entry confirms a transfer with the posting that takes it out of suspense. The earliest comes last.
_CONFIRMATIONS: Final = f"""
    SELECT id, found.* FROM unnest(CAST(:ids AS text[])) AS id CROSS JOIN LATERAL (
        SELECT true AS is_credit, credit_id AS entry_id, p.booked_at
        FROM bank_credits, LATERAL {posting_of(PostingKind.CREDIT_CLAIMED, "credit_id")} AS p
        WHERE {_CONFIRMS}
        UNION ALL
        SELECT false, debit_id, p.booked_at
        FROM bank_debits, LATERAL {posting_of(PostingKind.DEBIT_EXPLAINED, "debit_id")} AS p
        WHERE {_CONFIRMS} {FENCE}
    ) AS found
    WHERE booked_at < :before ORDER BY booked_at DESC
"""


def find_bank_entries(
    connection: Connection, postings: Sequence[BookedPosting], *, before: datetime
) -> dict[UUID, BankEntry | None]:
    """
    Return the entries of cash postings by posting id, as they were known `before` a time.

    A transfer that no entry had confirmed has None. Postings that never get an entry are left out.
    """

    def read_entries(ids: Collection[UUID]) -> dict[UUID, tuple[str, date, datetime]]:
        rows = connection.execute(text(_BY_ID), {"ids": [*ids], "before": before})
        return {row.id: (row.name, row.day, row.received_at) for row in rows}

    cash = [one for one in postings if AccountKind.BANK_CASH in (one.debit, one.credit)]
    causes = {one.cause_id for one in cash}
    entries = read_entries(causes)
    near = connection.execute(text(_OTHER_CAUSES), {"ids": [*causes - entries.keys()]})
    others = [row for row in near if row.cause_id in causes]
    transfers = {row.cause_id: row.end_to_end_id for row in others if row.end_to_end_id}
    rebooked = {row.cause_id: row.entry_id for row in others if row.entry_id}
    confirmations = {
        (row.id, row.is_credit): row
        for row in connection.execute(text(_CONFIRMATIONS), {"ids": [*transfers.values()], "before": before})
    }
    entries |= read_entries({*rebooked.values(), *(row.entry_id for row in confirmations.values())})

    found: dict[UUID, BankEntry | None] = {}
    for one in cash:
        if entry := entries.get(rebooked.get(one.cause_id, one.cause_id)):
            found[one.posting_id] = BankEntry(*entry, one.booked_at)
        elif one.cause_id in transfers:
            row = confirmations.get((transfers[one.cause_id], one.debit == AccountKind.BANK_CASH))
            found[one.posting_id] = (
                BankEntry(*entries[row.entry_id], max(row.booked_at, one.booked_at)) if row else None
            )
    return found
