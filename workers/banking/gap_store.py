"""SQL for the gaps between an account's statements, and the payments that they may hold."""

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import date, datetime

from sqlalchemy import Connection, text

from accounting.reconciliation.store import OperatingAccount
from banks.iso20022.payments.file_store import may_have_left_sql
from infra.postgres.lookups import FENCE
from infra.postgres.references import comparable_sql
from ledger.references import comparable
from ledger.statement_order import in_order
from workers.banking.account_store import QUIET_DAYS_CONFIRMED


@dataclass(frozen=True, slots=True)
class SettledStatement:
    statement_id: str
    first_day: date
    last_day: date
    sequence: int | None
    opening_minor: int
    closing_minor: int
    received_at: datetime


def find_settled_statements(
    connection: Connection, account: OperatingAccount, settled_seconds: float
) -> list[SettledStatement]:
    """Return in order an account's statements that closed at least so long ago."""
    rows = connection.execute(
        text(f"""
            SELECT {", ".join(SettledStatement.__slots__)} FROM bank_statements
            WHERE (bank_id, account_key, currency) = (:bank, :key, :currency) AND last_day > :opening_day
              AND closed_at <= clock_timestamp() - make_interval(secs => :settled)
            ORDER BY last_day, first_day, sequence, received_at, statement_id
        """),
        {
            "bank": account.bank_id,
            "key": account.key,
            "currency": account.currency,
            "opening_day": account.opening_day or date.min,
            "settled": settled_seconds,
        },
    )
    statements = [SettledStatement(**row) for row in rows.mappings()]
    return in_order(statements, opening_minor=account.opening_minor, opening_day=account.opening_day)


def sum_payable(
    connection: Connection,
    account: OperatingAccount,
    statements: Sequence[SettledStatement],
    *,
    first_day: date,
    last_day: date,
) -> int:
    """Sum the pending payments that the bank may have, and the days' debits that are not settled yet."""
    payable_minor = connection.scalar(
        text(f"""
            SELECT coalesce(sum(amount_minor), 0) FROM (
                SELECT t.amount_minor FROM connector.transfers AS t CROSS JOIN LATERAL (
                    SELECT FROM connector.payment_files AS f
                    WHERE f.message_id = t.message_id AND {may_have_left_sql("f")} AND f.currency = :currency
                      AND {comparable_sql("f.account")} = :key AND f.execution_day <= :last_day {FENCE}) AS f
                WHERE t.state = 'pending' AND t.message_id IS NOT NULL
                UNION ALL
                SELECT amount_minor FROM connector.lines
                WHERE NOT is_credit AND booked_on BETWEEN :first_day AND :last_day AND kind = 'transfer'
                  AND {comparable_sql("account")} = :key AND statement_id <> ALL(CAST(:settled AS text[]))
            ) AS payable
        """),
        {
            "key": account.key,
            "currency": account.currency,
            "first_day": first_day,
            "last_day": last_day,
            "settled": [
                statement.statement_id for statement in statements if statement.last_day >= first_day
            ],
        },
    )
    return int(payable_minor)


def find_last_known_day(connection: Connection, account: str) -> date | None:
    """Return the last day that an account's statements cover, or that operators have confirmed as quiet."""
    day: date | None = connection.scalar(
        text(f"""
            SELECT greatest(
                (SELECT max(last_day) FROM connector.statements WHERE account = :account),
                (SELECT max(CAST(details ->> 'through' AS date)) FROM operator_actions
                 WHERE subject IN (SELECT bank_id FROM connector.calendars) AND action = :action
                   AND {comparable_sql("(details ->> 'account')")} = :key))
        """),
        {"account": account, "key": comparable(account), "action": QUIET_DAYS_CONFIRMED},
    )
    return day
