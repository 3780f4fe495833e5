"""SQL for the debits without our ids that are in suspense, or on their way there."""

from collections.abc import Sequence
from datetime import date, datetime
from typing import Final

from sqlalchemy import Connection, text

from accounting.reconciliation.suspense import is_unmatched_debit_sql
from banks.iso20022.payments.fitting_debits import IS_UNEXPLAINED, UnexplainedDebit
from banks.iso20022.statements.decision_store import SUPPLEMENT_MARK
from infra.postgres.lookups import FENCE
from infra.postgres.references import comparable_sql

_DEBIT: Final = "l.statement_line, l.account, l.currency, l.amount_minor, l.named_file, l.end_to_end_id"
_LINE: Final = """statement_line, is_credit, kind, account, currency, amount_minor, booked_on, statement_id,
                  end_to_end_id, named_file"""
_IN_SUSPENSE: Final = f"""
    SELECT {_DEBIT}, least(l.booked_on, s.last_day) AS day, d.received_at
    FROM bank_debits AS d
    CROSS JOIN LATERAL (
        SELECT {_LINE} FROM connector.lines WHERE statement_line = d.statement_line {FENCE}) AS l
    LEFT JOIN connector.statements AS s ON (s.account, s.statement_id) = (l.account, l.statement_id)
    WHERE {is_unmatched_debit_sql("d")} AND {IS_UNEXPLAINED}
"""
_ON_THEIR_WAY: Final = f"""
    SELECT {_DEBIT}, l.booked_on, NULL FROM (
        (SELECT {_LINE} FROM connector.lines WHERE told_at IS NULL {FENCE})
        UNION ALL
        SELECT told.* FROM connector.statements AS s CROSS JOIN LATERAL (
            SELECT {_LINE} FROM connector.lines
            WHERE (account, statement_id) = (s.account, s.statement_id) AND told_at IS NOT NULL {FENCE}
        ) AS told
        WHERE s.account = :account AND s.last_day >= :since
    ) AS l
    WHERE {IS_UNEXPLAINED} AND NOT EXISTS (
          SELECT FROM banks JOIN bank_debits AS d USING (bank_id)
          WHERE d.statement_line = l.statement_line {FENCE})
"""


def find_debits_in_suspense(
    connection: Connection, *, lines: Sequence[str] | None = None, since: datetime | None = None
) -> list[UnexplainedDebit]:
    """Return the unexplained debits in suspense: those among `lines`, or that have arrived since a time."""
    query = f"""{_IN_SUSPENSE} AND coalesce(d.statement_line = ANY(CAST(:lines AS text[])), true)
                AND d.received_at >= coalesce(CAST(:since AS timestamptz), '-infinity')"""
    rows = connection.execute(text(query), {"lines": None if lines is None else [*lines], "since": since})
    return [UnexplainedDebit(**row._asdict()) for row in rows]


def find_debits_of_account(connection: Connection, account: str, *, since: date) -> list[UnexplainedDebit]:
    """Return an account's unexplained debits in suspense, and those since a day that are on their way."""
    query = f"SELECT * FROM ({_IN_SUSPENSE} UNION ALL {_ON_THEIR_WAY}) AS debits WHERE account = :account"
    rows = connection.execute(
        text(f"{query} ORDER BY day, statement_line"), {"account": account, "since": since}
    )
    return [UnexplainedDebit(**row._asdict()) for row in rows]


def find_bank_of_debit(connection: Connection, statement_line: str) -> str | None:
    """Return the bank that has reported a debit in suspense."""
    query = f"""SELECT bank_id FROM bank_debits AS d
                WHERE {is_unmatched_debit_sql("d")} AND statement_line = :line"""
    bank_id: str | None = connection.scalar(text(query), {"line": statement_line})
    return bank_id


def find_unbooked_assignments(connection: Connection, since: date) -> list[tuple[str, date]]:
    """Return the currency and day of each recent assignment whose lines Holdfast has not all booked yet."""
    rows = connection.execute(
        text(f"""
            SELECT currency, last_day FROM connector.statements AS s
            WHERE last_day >= :since AND strpos(statement_id, :mark) > 0
              AND read_at > statement_timestamp() - interval '1 day' AND NOT EXISTS (
                SELECT FROM bank_accounts AS a JOIN bank_statements AS booked USING (bank_id, account_key)
                WHERE account_key = {comparable_sql("s.account")} AND booked.statement_id = s.statement_id
                  AND booked.closed_at IS NOT NULL)
        """),
        {"since": since, "mark": SUPPLEMENT_MARK},
    )
    return [(row.currency, row.last_day) for row in rows]
