"""
The relay's end-of-day results, kept permanently: rows are immutable and in the hash chain.

A later result for the same day, after another statement arrives or a difference is explained, is a new row
with the next number.
"""

import json
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import date, datetime
from enum import StrEnum
from typing import Any, Final, NamedTuple

from sqlalchemy import Connection, select, text

from accounting.day_close.checks import DayOutcome, Reconciled, Safeguarded
from accounting.journal.debts import awaits_clawback_sql
from accounting.reconciliation.store import OperatingAccount, carry_forward
from accounting.reconciliation.suspense import is_unmatched_or_booked_sql
from infra.postgres.advisory_locks import AdvisoryLock, lock_key
from infra.postgres.bulk import insert_rows
from infra.postgres.lookups import FENCE
from infra.postgres.tables import day_records
from ledger.ids import key_id

# How long to wait for an incomplete statement; after that, an alert notifies an operator.
_INCOMPLETE_WAIT: Final = "interval '1 hour'"
# How far a relay catches up after downtime; also limits the backfill of days from before an upgrade.
_LOOKS_BACK: Final = "interval '7 days'"
_KEY: Final = ("kind", "subject", "currency", "day", "number")
_FOUND: Final = ("statements", "verdict", "difference_minor", "paused_payouts")


class DayRecordKind(StrEnum):
    """The type of a day record: an account's reconciliation, or a currency's safeguarding check."""

    RECONCILIATION = "reconciliation"
    SAFEGUARDING = "safeguarding"


@dataclass(frozen=True, slots=True, kw_only=True)
class DayRecord:
    """
    A stored reconciliation or safeguarding result for one day; amounts are in minor units.

    `subject` is the account as `bank/number`, empty for client money; `statements` counts the day's complete
    statements.
    """

    kind: DayRecordKind
    subject: str
    currency: str
    day: date
    statements: int
    verdict: DayOutcome
    difference_minor: int
    content: dict[str, Any]
    carried: dict[str, Any] | None = None
    paused_payouts: bool = False
    number: int = 0
    recorded_at: datetime | None = None

    def as_json(self) -> dict[str, Any]:
        """Return the result as its command prints it, with the time it was recorded."""
        return {
            **self.content,
            "verdict": self.verdict,
            "number": self.number,
            "recorded_at": self.recorded_at,
            "paused_payouts": self.paused_payouts,
        }

    def differs_from(self, before: DayRecord) -> bool:
        """Return whether this result differs from the day's previous record and so needs a new row."""
        return (self.statements, self.verdict, self.difference_minor) != (
            before.statements,
            before.verdict,
            before.difference_minor,
        )


class DueDay(NamedTuple):
    """A day to check; without a new statement, operators may have acted since its record."""

    currency: str
    day: date
    has_new_statement: bool


def subject_of(account: OperatingAccount) -> str:
    """Return the subject of an account's reconciliation records."""
    return f"{account.bank_id}/{account.key}"


def as_records(
    connection: Connection, reconciled: Sequence[Reconciled], safeguarded: Safeguarded | None
) -> list[DayRecord]:
    """Build the records for one currency: each account's reconciliation, and the safeguarding result."""
    records = [
        DayRecord(
            kind=DayRecordKind.RECONCILIATION,
            subject=subject_of(reconciliation.account),
            currency=reconciliation.account.currency,
            day=reconciliation.day,
            statements=_count_complete(reconciliation),
            verdict=reconciliation.verdict,
            difference_minor=reconciliation.difference_minor or 0,
            content=reconciliation.as_json(with_ages=True),
            carried=carry_forward(connection, reconciliation.account, reconciliation.day).as_json(),
        )
        for reconciliation in reconciled
    ]
    if safeguarded is not None:
        of_clients = [
            reconciliation for reconciliation in reconciled if reconciliation.account.purpose == "clients"
        ]
        records.append(
            DayRecord(
                kind=DayRecordKind.SAFEGUARDING,
                subject="",
                currency=safeguarded.currency,
                day=safeguarded.day,
                statements=sum(map(_count_complete, of_clients)),
                verdict=safeguarded.verdict,
                difference_minor=safeguarded.difference_minor,
                content=safeguarded.as_json(),
            )
        )
    return records


def _count_complete(reconciliation: Reconciled) -> int:
    return sum(statement.is_complete for statement in reconciliation.statements)


def try_begin_day_close(connection: Connection) -> bool:
    """Make a new transaction a read-only snapshot; return False if another relay is closing days."""
    connection.execute(text("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ READ ONLY"))
    return bool(
        connection.scalar(
            text("SELECT pg_try_advisory_xact_lock(:key)"), {"key": lock_key(connection, AdvisoryLock.DAYS)}
        )
    )


def find_due_days(
    connection: Connection, *, settled_seconds: float, look_again: bool = False
) -> list[DueDay]:
    """
    Return each currency's days that have a closed statement not yet covered by a record.

    Only past days count: during a day, the ledger is ahead of the last statement. A day is skipped if it
    ended, or a statement of it or of a later past day closed, within `settled_seconds`, if its lines are
    still being compared with our instructions, or if a reversal awaits its clawback: work in flight between
    two workers would look like missing money. `look_again` adds the latest day of each subject that awaits an
    operator, who may have acted since.
    """
    return [
        DueDay(*row)
        for row in connection.execute(text(_DUE), {"settled": settled_seconds, "again": look_again})
    ]


def find_later_days(connection: Connection, currency: str, *, after: date) -> list[date]:
    """Return a currency's later days that have a record."""
    of = day_records.c
    return [*connection.scalars(select(of.day).where(of.currency == currency, of.day > after).distinct())]


_LAST: Final = "ORDER BY kind DESC, subject DESC, currency DESC, day DESC, number DESC LIMIT 1"
# One index probe for each account and currency; DISTINCT ON would read every day.
NEWEST_RECORDS: Final = f"""
    WITH RECURSIVE found AS (
        (SELECT * FROM day_records {_LAST})
        UNION ALL
        SELECT earlier.* FROM found CROSS JOIN LATERAL (
            SELECT * FROM day_records
            WHERE (kind, subject, currency) < (found.kind, found.subject, found.currency) {_LAST}
        ) AS earlier
    )
    SELECT * FROM found ORDER BY kind, subject, currency
"""
_UNCOMPARED: Final = f"""
    currency = days.currency AND kind IN ('transfer', 'transfer_return') AND judged_at IS NULL
    AND booked_as IS NULL AND received_at > clock_timestamp() - {_INCOMPLETE_WAIT}
"""
_AWAITS_CLAWBACK: Final = f"""
    SELECT FROM bank_debits AS d
    CROSS JOIN LATERAL (SELECT * FROM payments WHERE payment_id = d.payment_id {FENCE}) AS p
    CROSS JOIN LATERAL (SELECT * FROM holds WHERE payment_id = d.payment_id {FENCE}) AS h
    WHERE d.payment_id IS NOT NULL AND d.received_at > statement_timestamp() - {_INCOMPLETE_WAIT}
      AND d.currency = days.currency AND {awaits_clawback_sql("p", "h")}
"""


def _has_ended_sql(day: str) -> str:
    return (
        f"CAST({day} + 1 AS timestamp) AT TIME ZONE 'UTC'"
        " <= clock_timestamp() - make_interval(secs => :settled)"
    )


_DUE: Final = f"""
    WITH days AS (
        SELECT a.currency, s.last_day AS day, a.bank_id || '/' || a.account_key AS subject,
               count(s.closed_at) AS closed
        FROM bank_accounts AS a
        JOIN bank_statements AS s
            ON (s.bank_id, s.account_key, s.currency) = (a.bank_id, a.account_key, a.currency)
           AND s.last_day > coalesce(a.opening_day, '-infinity')
        WHERE s.last_day = ANY(ARRAY(
            SELECT last_day FROM bank_statements WHERE received_at > statement_timestamp() - {_LOOKS_BACK}))
        GROUP BY a.currency, s.last_day, a.bank_id, a.account_key
        HAVING max(s.received_at) > clock_timestamp() - {_LOOKS_BACK}
    )
    SELECT currency, day, true FROM days
    WHERE {_has_ended_sql("day")}
      AND closed > coalesce((
            SELECT max(statements) FROM day_records AS r
            WHERE (r.kind, r.subject, r.currency, r.day)
                = ('{DayRecordKind.RECONCILIATION}', days.subject, days.currency, days.day)), -1)
      AND NOT EXISTS (
            SELECT FROM bank_statements AS s
            WHERE s.currency = days.currency AND s.last_day >= days.day AND {_has_ended_sql("s.last_day")}
              AND CASE WHEN s.closed_at IS NULL THEN s.received_at > clock_timestamp() - {_INCOMPLETE_WAIT}
                       ELSE s.closed_at > clock_timestamp() - make_interval(secs => :settled) END {FENCE})
      AND NOT EXISTS (SELECT FROM bank_debits WHERE credit_id IS NULL AND {_UNCOMPARED})
      AND NOT EXISTS (
            SELECT FROM bank_credits WHERE {is_unmatched_or_booked_sql("bank_credits")} AND {_UNCOMPARED})
      AND NOT EXISTS ({_AWAITS_CLAWBACK})
    UNION
    SELECT currency, day, false FROM ({NEWEST_RECORDS}) AS newest
    WHERE :again AND verdict <> '{DayOutcome.OK}'
    ORDER BY day, currency
"""


def find_newest_records(connection: Connection) -> list[DayRecord]:
    """Return the latest record of each account, and of client money in each currency."""
    return [_as_record(row) for row in connection.execute(text(NEWEST_RECORDS)).mappings()]


def find_day_records(
    connection: Connection, kind: DayRecordKind, first: date | None = None, last: date | None = None
) -> list[DayRecord]:
    """Return the records from `first` to `last` inclusive, newest day and record first."""
    of = day_records.c
    query = (
        select(day_records)
        .where(of.kind == kind.value, of.day.between(first or date.min, last or date.max))
        .order_by(of.day.desc(), of.currency, of.subject, of.number.desc())
    )
    return [_as_record(row) for row in connection.execute(query).mappings()]


def find_recorded_days(connection: Connection, first: date | None, last: date | None) -> list[date]:
    """Return the days from `first` to `last` inclusive that have any record, oldest first."""
    day = day_records.c.day
    query = select(day).where(day.between(first or date.min, last or date.max)).distinct().order_by(day)
    return list(connection.scalars(query))


def _as_record(row: Any) -> DayRecord:  # noqa: ANN401 - a row by the names of its columns
    return DayRecord(
        kind=DayRecordKind(row["kind"]),
        verdict=DayOutcome(row["verdict"]),
        difference_minor=int(row["difference_minor"]),
        content=row["content"],
        recorded_at=row["recorded_at"],
        **{
            name: row[name]
            for name in ("subject", "currency", "day", "number", "statements", "paused_payouts")
        },
    )


def write_record(connection: Connection, record: DayRecord) -> bool:
    """Store a record under its number; return False if another relay has used that number meanwhile."""
    row = {name: getattr(record, name) for name in (*_KEY, *_FOUND)}
    key = key_id("day_record", *(str(row[name]) for name in _KEY))
    row |= {"record_id": key, "content": json.dumps(record.content, default=str)}
    row["carried"] = None if record.carried is None else json.dumps(record.carried, default=str)
    return bool(insert_rows(connection, day_records, [row], skip_existing=True, returning=("record_id",)))
