"""
SQL for what accounts' opening balances add to the ledger's cash.

An opening balance is no posting, but the ledger may have a part of it: the entries up to the opening day, and
cash that operators have assigned to the account. If an account opens with 500.00 on Monday, and the ledger
has Monday's credit of 120.00, the opening balance adds 380.00. Unlike `read_balance`, this reads no postings.
"""

from collections import Counter
from typing import Final

from sqlalchemy import Connection, text

from infra.postgres.references import comparable_sql


def _entries_sql(table: str, amount: str) -> str:
    # As in the reconciliation, an entry's day is clamped to the period of its statement.
    return f"""
        SELECT {amount} AS minor, e.cash_account FROM {table} AS e
        WHERE (e.bank_id, e.statement_id) = (s.bank_id, s.statement_id) AND e.part_of IS NULL
          AND {comparable_sql("e.account")} = s.account_key
          AND least(CAST(e.booked_at AT TIME ZONE 'UTC' AS date), s.last_day) <= a.opening_day
    """


# For each account with an opening balance: its `currency`, its `purpose`, and `added_minor`.
OPENING_ADDITIONS: Final = f"""
    SELECT a.currency, a.purpose, a.opening_minor - early.named_minor - CASE
               -- What operators assign is the cash of the early entries that name no account, or more.
               WHEN assigned.minor IS NULL THEN early.unnamed_minor
               ELSE greatest(assigned.minor, early.unnamed_minor) END AS added_minor
    FROM bank_accounts AS a
    CROSS JOIN LATERAL (
        SELECT coalesce(sum(minor) FILTER (WHERE cash_account IS NOT NULL), 0) AS named_minor,
               coalesce(sum(minor) FILTER (WHERE cash_account IS NULL), 0) AS unnamed_minor
        FROM bank_statements AS s CROSS JOIN LATERAL (
            {_entries_sql("bank_credits", "e.amount_minor")}
            UNION ALL {_entries_sql("bank_debits", "-e.amount_minor")}
        ) AS entries
        WHERE (s.bank_id, s.account_key, s.currency) = (a.bank_id, a.account_key, a.currency)
          AND s.first_day <= a.opening_day
    ) AS early
    CROSS JOIN LATERAL (
        SELECT sum(CAST(details ->> 'amount' AS bigint)) AS minor FROM operator_actions
        WHERE (subject, action) = (a.bank_id, 'cash_assigned')
          AND {comparable_sql("(details ->> 'account')")} = a.account_key
    ) AS assigned
    WHERE a.opening_day IS NOT NULL
"""


def sum_opening_additions(connection: Connection) -> Counter[str]:
    """Return what all accounts' opening balances add to the ledger's cash, by currency; minor units."""
    query = text(f"SELECT currency, sum(added_minor) FROM ({OPENING_ADDITIONS}) AS opened GROUP BY currency")
    return Counter({currency: int(added_minor) for currency, added_minor in connection.execute(query)})
