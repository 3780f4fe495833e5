"""
SQL for whether a part of the overdue scan has any row to look at, so that an idle round skips it.

Each condition must hold for every row that its part could act on. So it names only the open rows, by the
predicate of their index, and leaves deadlines and all other rules to the part itself.
"""

from collections.abc import Sequence
from typing import Final

from sqlalchemy import Connection, text

from accounting.facts import awaits_delivery_sql, is_awaited_sql
from accounting.reconciliation.open_transfers import is_open_refund_sql, is_open_transfer_sql
from accounting.reconciliation.reversal_store import is_open_reversal_sql
from accounting.reconciliation.settlement_store import IS_OPEN_LINE
from accounting.reconciliation.suspense import IS_OPEN_DEBIT, is_unmatched_credit_sql
from workers.escrow.holds.release_conditions_store import is_early_notice_sql
from workers.escrow.interruptions.store import EXPIRED_KEYS_SQL


def _any(table: str, condition: str = "true") -> str:
    return f"EXISTS (SELECT FROM {table} WHERE {condition})"


def _either(*conditions: str) -> str:
    return " OR ".join(conditions)


_CHECKED_UNTIL: Final = (
    "(SELECT coalesce(max(settled_until), 'epoch') FROM sweep_marks WHERE what = 'payments')"
)
_WAITING_LOSSES: Final = _any("losses", "waits_since IS NOT NULL")
_UNMATCHED_CREDITS: Final = _any("bank_credits", is_unmatched_credit_sql("bank_credits"))
_OPEN_REVERSALS: Final = _any("bank_debits", is_open_reversal_sql("bank_debits"))

# A position in the future means that the clock was set back, which the scan corrects.
UNCHECKED_PAYMENTS: Final = _either(
    f"(SELECT max(received_at) FROM payments) >= {_CHECKED_UNTIL}",
    f"{_CHECKED_UNTIL} > statement_timestamp()",
)
DUE_HOLDS: Final = "(SELECT min(release_at) FROM holds WHERE state = 'held') < statement_timestamp()"
HOLDS_OVER_LIMIT: Final = _any("holds", "awaits_room AND state = 'held'")
UNDELIVERED_HOLDS: Final = _any(
    "holds", f"state = 'held' AND {awaits_delivery_sql('holds')} AND missed_deadline IS NULL"
)
CHARGEBACKS: Final = _either(
    _any("bank_debits", "payment_id IS NOT NULL"), _any("card_movements", "amount_minor < 0")
)
OPEN_LINES: Final = _any("settlement_lines", IS_OPEN_LINE)
OPEN_REFUNDS: Final = _any("refunds", is_open_refund_sql("refunds"))
FAILED_REFUNDS: Final = _any("refunds", "state = 'failed'")
LOSSES_OR_REFUNDS: Final = _either(_WAITING_LOSSES, OPEN_REFUNDS)
OPEN_CARD_CASES: Final = _either(
    _any("card_notices", is_early_notice_sql("card_notices")),
    _any("card_notices", "order_id IS NOT NULL AND applied_at IS NULL"),
    _any("disputes", "state = 'open' AND awaits_line_since IS NOT NULL"),
)
CREDITS_OR_REVERSALS: Final = _either(_UNMATCHED_CREDITS, _OPEN_REVERSALS)
OPEN_SETTLEMENTS: Final = _either(
    _any("settlements", "counted_at IS NULL"),
    OPEN_LINES,
    _any("settlement_lines", "cancels_out"),
    _OPEN_REVERSALS,
)
POSSIBLE_DEPOSITS: Final = _either(OPEN_LINES, _WAITING_LOSSES, _any("needed_deposits", "amount_minor > 0"))
OPEN_ATTEMPTS: Final = _any("password_attempts", "state IN ('waiting', 'counted')")
OPEN_TRANSFERS: Final = _any("transfers", is_open_transfer_sql("transfers"))
PENDING_WITHDRAWALS: Final = _any("withdrawals", "state = 'pending'")
UNDECIDED_RUNS: Final = _any("withdrawals", "state = 'checking' AND schedule_id IS NOT NULL")
OPEN_RETURNS: Final = _any("credit_returns", is_open_transfer_sql("credit_returns"))
UNMATCHED_ENTRIES: Final = _either(_UNMATCHED_CREDITS, _any("bank_debits", IS_OPEN_DEBIT))
RESOLVED_TRANSFERS: Final = _any("ended_instructions")
REPEATED_REQUESTS: Final = _any("asked_again")
OPEN_STATEMENTS: Final = _any("bank_statements", "closed_at IS NULL")
EXPIRED_KEYS: Final = f"EXISTS (SELECT FROM {EXPIRED_KEYS_SQL})"
UNPAID_ORDERS_OR_CREDITS: Final = _either(
    _any("payments", is_awaited_sql("payments")),
    _UNMATCHED_CREDITS,
    _any("bank_credits", "surplus_minor > 0"),
)


def find_open_work(connection: Connection, conditions: Sequence[str]) -> set[str]:
    """Return those of the conditions that hold, in one statement."""
    distinct = list(dict.fromkeys(conditions))
    results = connection.execute(text(f"SELECT {', '.join(distinct)}")).one()
    return {condition for condition, holds in zip(distinct, results, strict=True) if holds}
