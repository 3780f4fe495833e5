"""To-do items about books that do not add up."""

from collections.abc import Sequence
from typing import Final

from sqlalchemy import Connection

from accounting.audit.run import CHECKS
from accounting.day_close.store import NEWEST_RECORDS
from accounting.safeguarding.shortfall_store import find_shortfalls
from holdfast.console.formats import money
from holdfast.monitoring.alert_texts import action_of
from holdfast.office.suspense.commands import BookFunding
from holdfast.office.todo_list import Case, TodoKind, cases_sql
from workers.banking.awaited_debits import sum_awaited_debits


def _describe_check(name: str) -> str:
    """Return a failed check's description before its name; only the name if this release lacks the check."""
    return next((f"Does not hold: {check.title}" for check in CHECKS if check.name == name), name)


def _find_shortfalls(connection: Connection) -> list[Case]:
    shortfalls = find_shortfalls(connection, sum_awaited_debits(connection))
    return [Case(currency=currency, amount=missing_minor) for currency, missing_minor in shortfalls.items()]


def _name_amounts(cases: Sequence[Case], problem: str) -> str:
    return "".join(f"{money(case.amount, case.currency)} is missing. " for case in cases) + problem


FAILED_AUDIT: Final = TodoKind(
    name="failed_audit",
    rank=20,
    title="Investigate a failed audit",
    problem="Records are inconsistent, or work is overdue.",
    remedy=action_of("HoldfastAuditFailed"),
    is_urgent=True,
    # Stored data: up to 0.12, an audit could be recorded as failed without its checks.
    queries=[
        cases_sql("audit_failures", "failed_since", "check_name", detail="check_name"),
        cases_sql(
            """(SELECT * FROM operator_actions WHERE action = 'audited_in_full'
                ORDER BY acted_at DESC LIMIT 1) AS newest
               WHERE details -> 'ok' = 'false' AND NOT EXISTS (SELECT FROM audit_failures)""",
            "acted_at",
            "action_id",
            detail="'the last audit failed'",
        ),
    ],
    explain_detail=_describe_check,
)
SHORTFALL: Final = TodoKind(
    name="shortfall",
    rank=40,
    title="Pay in missing client money",
    problem="By default, a day that ends with a shortfall pauses every shop's payouts.",
    remedy=action_of("HoldfastShortfallBooked"),
    is_urgent=True,
    buttons={None: {BookFunding: "Book funding"}},
    find=_find_shortfalls,
    summarize=_name_amounts,
)
UNRECONCILED: Final = TodoKind(
    name="unreconciled",
    rank=60,
    title="Explain a difference to the bank",
    problem="A closed day does not match the ledger.",
    remedy=action_of("HoldfastDayUnexplained"),
    is_urgent=True,
    queries=[
        cases_sql(
            f"""({NEWEST_RECORDS}) AS newest WHERE verdict <> 'ok' AND NOT EXISTS (
                SELECT FROM bank_accounts AS a
                WHERE a.bank_id || '/' || a.account_key = newest.subject AND a.ended_at IS NOT NULL)""",
            "recorded_at",
            "record_id",
        )
    ],
    screen="/bank",
)
