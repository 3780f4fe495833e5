"""Finds the bank entry that caused or confirms each cash posting."""

from collections.abc import Collection, Sequence
from datetime import date, datetime
from typing import Any, Final, NamedTuple
from uuid import UUID

from sqlalchemy import Connection, Row, text

from accounting.derived_ids import posting_of
from accounting.journal.booked_postings import BookedPosting
from accounting.journal.causes import CauseReader
from accounting.reconciliation.suspense import IS_OPEN_CREDIT, IS_OPEN_DEBIT
from infra.postgres.days import utc_day_sql
from infra.postgres.lookups import FENCE
from infra.postgres.references import comparable_sql
from infra.postgres.statement_delays import CLOSED_LATE, RECEIVED_FAR_FROM_BOOKING
from ledger.accounts import AccountKind
from ledger.posting_causes import PURPOSE_OF, CauseKind
from ledger.postings import PostingKind


class BankEntry(NamedTuple):
    """A posting's entry, named `bank/entry`. `matched_at` is when the ledger linked the two."""

    name: str
    day: date
    received_at: datetime
    matched_at: datetime


def _entries_sql(table: str, key: str, rows: str) -> str:
    # As in reconciliation, an entry's day is clamped to the period of its statement.
    return f"""
        SELECT e.{key} AS entry_id, e.bank_id, e.account_key, e.statement_line, e.currency,
               e.cash_account IS NOT NULL AND s.last_day IS NULL AS awaits_statement,
               greatest(least({utc_day_sql("e.booked_at")}, s.last_day), s.first_day) AS day,
               CASE WHEN e.part_of IS NULL THEN e.received_at ELSE (
                   SELECT received_at FROM {table} WHERE (bank_id, statement_line) = (e.bank_id, e.part_of)
               ) END AS received_at
        FROM (SELECT *, {comparable_sql("account")} AS account_key FROM {rows} AS chosen) AS e
        LEFT JOIN bank_statements AS s
            ON (s.bank_id, s.account_key, s.statement_id) = (e.bank_id, e.account_key, e.statement_id)
           AND coalesce(s.closed_at, statement_timestamp()) < :before
    """


def _both_sql(credits_: str, debits: str) -> str:
    return f"""(
        {_entries_sql("bank_credits", "credit_id", credits_)}
        UNION ALL {_entries_sql("bank_debits", "debit_id", debits)}
    ) AS entry"""


def _group_sql(entry: str) -> str:
    """SQL for all that an entry's `day` and `awaits_statement` depend on, as in `bank_credits_by_day_idx`."""
    return f"""{utc_day_sql(f"{entry}.booked_at")}, {entry}.bank_id, {entry}.currency,
        coalesce({entry}.account, ''), coalesce({entry}.statement_id, ''), {entry}.cash_account IS NULL"""


def _first_and_last_sql(table: str, first_day: str, last_day: str) -> str:
    """SQL for the first and last row of each group of some days, by two index probes, and for odd rows."""
    wholes = f"SELECT * FROM {table} AS e WHERE num_nulls(part_of) = 1"
    take_first = f"ORDER BY {_group_sql('e')}, e.received_at LIMIT 1"
    # As further bounds of the probes, the days would make each of them start at the first day.
    return f"""(
        WITH RECURSIVE firsts AS (
            ({wholes} AND {utc_day_sql("e.booked_at")} >= {first_day} {take_first})
            UNION ALL
            SELECT next.* FROM firsts CROSS JOIN LATERAL (
                {wholes} AND ({_group_sql("e")}) > ({_group_sql("firsts")}) {take_first}
            ) AS next
            WHERE {utc_day_sql("firsts.booked_at")} <= {last_day}
        )
        SELECT * FROM firsts
        UNION ALL
        SELECT last.* FROM firsts CROSS JOIN LATERAL (
            {wholes} AND ({_group_sql("e")}) = ({_group_sql("firsts")}) ORDER BY e.received_at DESC LIMIT 1
        ) AS last
        UNION ALL
        SELECT * FROM {table} WHERE part_of IS NOT NULL
        UNION ALL
        SELECT * FROM {table} WHERE {RECEIVED_FAR_FROM_BOOKING}
        UNION ALL
        SELECT listed.* FROM bank_statements AS late CROSS JOIN LATERAL (
            SELECT * FROM {table} WHERE (bank_id, statement_id) = (late.bank_id, late.statement_id) {FENCE}
        ) AS listed
        WHERE {CLOSED_LATE}
    )"""


def first_and_last_entries_sql(first_day: str, last_day: str) -> str:
    """
    SQL for a few of `ENTRIES`, among them the first and the last to arrive of all that are dated alike.

    It covers those booked on these days, and any that exceeded `USUAL_DELAY_DAYS` or whose statement did.
    """
    return _both_sql(
        _first_and_last_sql("bank_credits", first_day, last_day),
        _first_and_last_sql("bank_debits", first_day, last_day),
    )


# All credits and debits, dated by the statements that were known at `:before`.
ENTRIES: Final = _both_sql("bank_credits", "bank_debits")
# Those in suspense.
OPEN_ENTRIES: Final = _both_sql(
    f"(SELECT * FROM bank_credits WHERE {IS_OPEN_CREDIT})",
    f"(SELECT * FROM bank_debits WHERE {IS_OPEN_DEBIT})",
)
_IDS: Final = "unnest(CAST(:ids AS uuid[])) AS id"
_BY_ID: Final = f"""
    SELECT id, found.* FROM {_IDS} CROSS JOIN LATERAL (
        SELECT bank_id || '/' || statement_line AS name, day, received_at FROM {ENTRIES}
        WHERE entry_id = id LIMIT 1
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


def _as_entry(row: Row[Any], *, matched_at: datetime) -> BankEntry:
    return BankEntry(name=row.name, day=row.day, received_at=row.received_at, matched_at=matched_at)


def find_bank_entries(
    connection: Connection, postings: Sequence[BookedPosting], *, before: datetime
) -> dict[UUID, BankEntry | None]:
    """
    Return the entries of cash postings by posting id, as they were known `before` a time.

    A transfer that no entry had confirmed has None. Postings that never get an entry are left out.
    """

    def read_entries(ids: Collection[UUID]) -> dict[UUID, Row[Any]]:
        rows = connection.execute(text(_BY_ID), {"ids": [*ids], "before": before})
        return {row.id: row for row in rows}

    cash = [posting for posting in postings if AccountKind.BANK_CASH in (posting.debit, posting.credit)]
    # Most causes are an entry's own id, and need no other lookup.
    of_entries = (
        posting for posting in cash if CauseKind.BANK_ENTRY in PURPOSE_OF[PostingKind(posting.kind)].causes
    )
    entries = read_entries({posting.cause_id for posting in of_entries})
    others = [posting for posting in cash if posting.cause_id not in entries]
    other_causes = CauseReader(connection, before=before).find(others)
    causes = [(posting.cause_id, cause) for posting, cause in zip(others, other_causes, strict=True)]
    transfers = {cause_id: cause.end_to_end_id for cause_id, cause in causes if cause.end_to_end_id}
    rebooked = {cause_id: cause.entry_id for cause_id, cause in causes if cause.entry_id}
    confirmations = {
        (row.id, row.is_credit): row
        for row in connection.execute(text(_CONFIRMATIONS), {"ids": [*transfers.values()], "before": before})
    }
    entries |= read_entries({*rebooked.values(), *(row.entry_id for row in confirmations.values())})

    found: dict[UUID, BankEntry | None] = {}
    for posting in cash:
        if entry := entries.get(rebooked.get(posting.cause_id, posting.cause_id)):
            found[posting.posting_id] = _as_entry(entry, matched_at=posting.booked_at)
        elif posting.cause_id in transfers:
            row = confirmations.get((transfers[posting.cause_id], posting.debit == AccountKind.BANK_CASH))
            found[posting.posting_id] = (
                _as_entry(entries[row.entry_id], matched_at=max(row.booked_at, posting.booked_at))
                if row
                else None
            )
    return found
