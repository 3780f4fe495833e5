"""The to-do item for bank entries that belong to nothing yet."""

from typing import Final

from accounting.reconciliation.standing_rule_store import IS_CREDIT_FOR_OPERATORS
from accounting.reconciliation.suspense import IS_OPEN_DEBIT
from holdfast.office.todo_list import TodoKind, cases_sql

SUSPENSE: Final = TodoKind(
    name="suspense",
    rank=220,
    title="Match bank entries",
    problem="They belong to no order or payment yet.",
    remedy="Match or return each credit, and match or book each debit. Match a payment file's debit within"
    " a business day, or payouts are paused.",
    queries=[
        cases_sql(f"bank_credits WHERE {IS_CREDIT_FOR_OPERATORS}", "received_at", "credit_id"),
        cases_sql(f"bank_debits WHERE {IS_OPEN_DEBIT}", "received_at", "debit_id"),
    ],
    screen="/suspense",
)
