"""
SQL for the bank day of a cash posting: the day of its statement line, or else its booking day.

A credit of 100.00 in Monday's statement counts on Monday, although it is booked on Tuesday morning. A payout
that is booked as settled on Monday counts on Tuesday, once Tuesday's statement has its debit.
"""

from typing import Final

from accounting.derived_ids import attempt_suffix, derived_id, has_prefix, prefix_of
from accounting.facts import left_of_credit_sql
from accounting.reconciliation.suspense import is_unmatched_credit_sql, is_unmatched_debit_sql
from infra.postgres.references import comparable_sql


def with_bank_days_sql(postings: str, which_lines: str, *, own_lines_and: str | None = None) -> str:
    """
    Return a WITH clause that defines `lines`, as `lines_sql` does, and `booked`.

    `booked` has a row for each cash posting of the query `postings`, with its signed amount `minor`, its
    bank `day`, `has_line`, and `closed_day` once that day is final. `own_lines_and` is a query of ids: only
    those lines and the postings' own are then read, instead of all that match `which_lines`.
    """
    lines = lines_sql(which_lines)
    if own_lines_and is not None:
        lines = f"""
            wanted AS MATERIALIZED ({_POSTED_LINES} UNION {own_lines_and}),
            {lines_sql(which_lines, among="SELECT id FROM wanted")}
        """
    return f"""
        WITH posted AS MATERIALIZED (
            SELECT posting_id, kind, cause_id, booked_at,
                   CASE debit WHEN 'bank_cash' THEN amount_minor ELSE -amount_minor END AS minor,
                   CAST(booked_at AT TIME ZONE 'UTC' AS date) AS booked_on
            FROM ({postings}) AS cash
        ),
        {lines}, {_CASH_CAUSES}, {_BOOKED_CASH}
    """


def lines_sql(which: str, *, among: str | None = None) -> str:
    """
    Return the CTE `lines`: the credits and debits that match `which` and whose ids are in `among`.

    A line's day is clamped to its statement's period, because a time near midnight may fall on another day in
    UTC. The day is final once the statement has closed. A part of a split line has no amount at the bank.
    """
    of_credits, of_debits = (
        which if among is None else f"{which} AND {id_} IN ({among})" for id_ in ("credit_id", "debit_id")
    )
    return f"""
    lines AS MATERIALIZED (
        SELECT line.*, greatest(least(booked_on, s.last_day), s.first_day) AS day,
               CASE WHEN s.closed_at IS NOT NULL
                    THEN greatest(least(booked_on, s.last_day), s.first_day) END AS closed_day
        FROM (
            SELECT credit_id AS line_id, 'credit' AS what, bank_id,
                   {comparable_sql("account")} AS account_key,
                   statement_line, statement_id, end_to_end_id,
                   CASE WHEN part_of IS NULL THEN amount_minor ELSE 0 END AS minor, booked_as,
                   cash_account, CAST(booked_at AT TIME ZONE 'UTC' AS date) AS booked_on,
                   CASE WHEN {is_unmatched_credit_sql("bank_credits")}
                        THEN {left_of_credit_sql("bank_credits")}
                        ELSE nullif(surplus_minor, 0) END AS lying_minor
            FROM bank_credits WHERE {of_credits}
            UNION ALL
            SELECT debit_id, 'debit', bank_id, {comparable_sql("account")},
                   statement_line, statement_id, end_to_end_id,
                   CASE WHEN part_of IS NULL THEN -amount_minor ELSE 0 END, booked_as, cash_account,
                   CAST(booked_at AT TIME ZONE 'UTC' AS date),
                   CASE WHEN {is_unmatched_debit_sql("bank_debits")} THEN -amount_minor END
            FROM bank_debits WHERE {of_debits}
        ) AS line
        LEFT JOIN bank_statements AS s
            ON (s.bank_id, s.account_key, s.statement_id)
             = (line.bank_id, line.account_key, line.statement_id)
    )
    """


_SUFFIX: Final = attempt_suffix("tried")
REFUND_PART: Final = derived_id(f"'refund_part:' || part.hold_id || {_SUFFIX}", "part.refund_key")
RETURN_PART: Final = derived_id("'refund_part:' || part.hold_id", "r.return_id")
_REFUND_ATTEMPT: Final = derived_id(f"'refund_attempt' || {_SUFFIX}", "part.refund_key")
_REFUND_END_TO_END_ID: Final = f"""CASE tried.attempt
    WHEN r.attempt THEN r.end_to_end_id
    WHEN 0 THEN replace(CAST(part.refund_key AS text), '-', '')
    ELSE replace(CAST({_REFUND_ATTEMPT} AS text), '-', '') END"""
# Posting causes other than lines: later information about a line, and our own instructions. Both are
# computed, and only if there are postings that could have them.
_CASH_CAUSES: Final = f"""
    told AS MATERIALIZED (
        SELECT {derived_id("told.kind", "line_id")} AS cause_id, day, closed_day
        FROM lines CROSS JOIN (VALUES ('account_told'), ('account_proved')) AS told(kind)
        WHERE (SELECT EXISTS (SELECT FROM posted WHERE kind IN ('cash_left', 'cash_arrived')))
    ),
    instructions AS MATERIALIZED (
        SELECT payout_id AS cause_id, end_to_end_id FROM transfers
        WHERE payout_id IN (SELECT cause_id FROM posted)
        UNION ALL
        SELECT {REFUND_PART}, {_REFUND_END_TO_END_ID}
        FROM refund_parts AS part JOIN refunds AS r ON r.refund_key = part.refund_key
        CROSS JOIN generate_series(0, r.attempt) AS tried(attempt)
        WHERE (SELECT EXISTS (SELECT FROM posted WHERE kind IN ('refund_settled', 'refund_returned')))
        UNION ALL
        SELECT return_id, end_to_end_id FROM credit_returns
        WHERE return_id IN (SELECT cause_id FROM posted)
        UNION ALL
        -- For refunds returned per credit, pair each credit with each part.
        SELECT {RETURN_PART}, r.end_to_end_id
        FROM credit_returns AS r JOIN refund_parts AS part ON part.refund_key = r.refund_key
        WHERE (SELECT EXISTS (SELECT FROM posted WHERE kind IN ('refund_settled', 'refund_returned')))
    ),
    proofs AS (
        SELECT end_to_end_id, what, min(day) AS day,
               CASE WHEN bool_and(closed_day IS NOT NULL) THEN min(day) END AS closed_day
        FROM lines
        WHERE booked_as IN ('transfer', 'transfer_return') GROUP BY end_to_end_id, what
    )
"""
# Each row of `posted` with the day on which it counts.
_BOOKED_CASH: Final = """
    booked AS (
        SELECT p.*, coalesce(own.day, told.day, proof.day) IS NOT NULL AS has_line,
               coalesce(own.day, told.day, proof.day, p.booked_on) AS day,
               CASE WHEN own.day IS NOT NULL THEN own.closed_day
                    WHEN told.day IS NOT NULL THEN told.closed_day ELSE proof.closed_day END AS closed_day,
               coalesce(i.end_to_end_id, CAST(p.cause_id AS text)) AS id
        FROM posted AS p
        LEFT JOIN lines AS own ON own.line_id = p.cause_id
        LEFT JOIN told ON told.cause_id = p.cause_id
        LEFT JOIN instructions AS i ON i.cause_id = p.cause_id
        LEFT JOIN proofs AS proof ON proof.end_to_end_id = i.end_to_end_id
            AND proof.what = CASE WHEN p.minor < 0 THEN 'debit' ELSE 'credit' END
    )
"""
# The ids of the lines that the rows of `posted` belong to. A later update of a line has an id with the same
# prefix as the line's.
_POSTED_LINES: Final = f"""
    WITH told_later AS (
        SELECT DISTINCT {prefix_of("cause_id")} AS prefix FROM posted
        WHERE kind IN ('cash_left', 'cash_arrived')
    )
    SELECT cause_id AS id FROM posted
    UNION SELECT credit_id FROM told_later JOIN bank_credits ON {has_prefix("credit_id")}
    UNION SELECT debit_id FROM told_later JOIN bank_debits ON {has_prefix("debit_id")}
"""
