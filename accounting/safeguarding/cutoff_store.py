"""
Which postings count by the end of a bank day: those booked before midnight, with the exceptions found here.

A cash posting *crosses* midnight if its bank day is on the other side. Monday's credit of 100.00, booked on
Tuesday morning, is added to Monday's balances. A payout of 30.00 that is booked on Monday and debited on
Tuesday is taken out of them. That is about one statement's postings, however long ago the day is.

The SQL fragments take a `Cutoff` as their parameters.
"""

from datetime import date
from typing import Final, TypedDict

from sqlalchemy import Connection, text

from accounting.derived_ids import has_prefix, prefix_of
from accounting.reconciliation.bank_day_store import with_bank_days_sql
from infra.postgres.arrays import UuidArray
from infra.postgres.lookups import FENCE, lookup_sql
from ledger.posting_causes import PURPOSE_OF, CauseKind
from ledger.postings import moves_cash


class Cutoff(TypedDict):
    """The end of a bank day in one currency."""

    currency: str
    day: date
    # The ids of the postings that cross that midnight.
    crossing: UuidArray


def find_cutoff(connection: Connection, currency: str, day: date) -> Cutoff:
    crossing = connection.execute(text(_FIND_CROSSING), {"currency": currency, "day": day}).scalar_one()
    return Cutoff(currency=currency, day=day, crossing=UuidArray(crossing))


def counted_sql(postings: str) -> str:
    """
    SQL for rows that add up to the day's balances: the query's postings before midnight, and `CROSSING`.

    The latter are not limited to that query, so filter or join the result.
    """
    return f"""
        SELECT {_COLUMNS}, amount_minor FROM ({postings}) AS given WHERE booked_at < {MIDNIGHT}
        UNION ALL {CROSSING}
    """


def postings_near_sql(causes: str) -> str:
    """
    SQL for the postings whose ids share a prefix with a `cause_id` of the query `causes`.

    This uses the primary key, and may include postings of other causes.
    """
    return f"""
        SELECT near.*
        FROM (SELECT DISTINCT {prefix_of("cause_id")} AS prefix FROM ({causes}) AS c) AS prefixes
        CROSS JOIN LATERAL ({POSTINGS} AND {has_prefix("posting_id")} {FENCE}) AS near
    """


MIDNIGHT: Final = "CAST(CAST(:day AS date) + 1 AS timestamp) AT TIME ZONE 'UTC'"
_COLUMNS: Final = "posting_id, kind, cause_id, shop_id, seller_id, account, debit, credit, booked_at"
POSTINGS: Final = f"SELECT {_COLUMNS}, amount_minor FROM postings WHERE currency = :currency"
# Hide the bounds from the planner. Its statistics lack the newest rows, so it would expect none.
BOOKED_LATER: Final = f"""
    {POSTINGS} AND booked_at BETWEEN (SELECT {MIDNIGHT}) AND (SELECT CAST('infinity' AS timestamptz))
"""
# The crossing postings. The amount is negative if one was booked before midnight, and so must be taken out.
CROSSING: Final = lookup_sql(
    "postings",
    f"{_COLUMNS}, CASE WHEN booked_at < {MIDNIGHT} THEN -amount_minor ELSE amount_minor END AS amount_minor",
    {"posting_id": "CAST(:crossing AS uuid[])"},
)
# The `kind` and `cause_id` of the postings that count on a later day.
COUNTED_LATER: Final = f"""
    SELECT kind, cause_id FROM ({BOOKED_LATER}) AS p
    WHERE NOT EXISTS (SELECT FROM unnest(CAST(:crossing AS uuid[])) AS id WHERE id = p.posting_id)
    UNION ALL SELECT kind, cause_id FROM ({CROSSING}) AS p WHERE booked_at < {MIDNIGHT}
"""
# Joined to a posting, gives each of its two accounts with the change of its balance; credits are positive.
SIDES: Final = "LATERAL (VALUES (debit, -amount_minor), (credit, amount_minor)) AS side(account, minor)"

_IS_LATER_ENTRY: Final = f"""currency = :currency AND (
    booked_at >= {MIDNIGHT}
    OR statement_id IN (SELECT statement_id FROM bank_statements WHERE first_day > :day)
)"""
# The ids of the bank entries that may belong to a later day.
LATER_ENTRIES: Final = f"""
    SELECT credit_id AS cause_id FROM bank_credits WHERE {_IS_LATER_ENTRY}
    UNION ALL SELECT debit_id FROM bank_debits WHERE {_IS_LATER_ENTRY}
"""
_KINDS_OF_ENTRIES: Final = ", ".join(
    f"'{kind}'"
    for kind, purpose in PURPOSE_OF.items()
    if moves_cash(kind) and purpose.causes == (CauseKind.BANK_ENTRY,)
)
# Cash that was booked later, or whose entry may be later. An entry's id leads to its own postings, but not to
# those of the transfer that it confirms, so all transfers are candidates.
_MAY_CROSS: Final = f"""
    WITH later_entries AS MATERIALIZED ({LATER_ENTRIES})
    SELECT * FROM (
        {BOOKED_LATER}
        UNION ALL
        SELECT * FROM ({postings_near_sql("TABLE later_entries")}) AS of_entries
        WHERE kind IN ({_KINDS_OF_ENTRIES}) AND booked_at < {MIDNIGHT}
        UNION ALL
        {POSTINGS} AND kind NOT IN ({_KINDS_OF_ENTRIES}) AND booked_at < {MIDNIGHT}
            AND EXISTS (TABLE later_entries)
    ) AS found
    WHERE 'bank_cash' IN (debit, credit)
"""
_CONFIRMING_ENTRIES: Final = """
    SELECT credit_id FROM bank_credits WHERE booked_as IN ('transfer', 'transfer_return')
    UNION SELECT debit_id FROM bank_debits WHERE booked_as IN ('transfer', 'transfer_return')
"""
# The ids only go back to the server, so they stay in its binary format.
_FIND_CROSSING: Final = f"""
    {with_bank_days_sql(_MAY_CROSS, "currency = :currency", own_lines_and=_CONFIRMING_ENTRIES)}
    SELECT array_send(ARRAY(SELECT posting_id FROM booked WHERE (day <= :day) <> (booked_at < {MIDNIGHT})))
"""
