"""Index bank entries and cash postings for the cut by the bank's day, without blocking writes."""

from alembic import op

revision = "0187"
down_revision = "0186"

_BY_DAY = """(
    CAST(booked_at AT TIME ZONE 'UTC' AS date), bank_id, currency, coalesce(account, ''),
    coalesce(statement_id, ''), (cash_account IS NULL), received_at
) WHERE num_nulls(part_of) = 1"""
_INDEXES = {
    "bank_credits_by_day_idx": f"bank_credits {_BY_DAY}",
    "bank_debits_by_day_idx": f"bank_debits {_BY_DAY}",
    "postings_before_entry_idx": """postings (booked_at) WHERE 'bank_cash' IN (debit, credit) AND kind NOT IN (
        'payment_funded', 'credit_suspended', 'credit_claimed', 'credit_taken_back', 'debit_explained')""",
}


def upgrade() -> None:
    with op.get_context().autocommit_block():
        for name, definition in _INDEXES.items():
            op.execute(f"DROP INDEX CONCURRENTLY IF EXISTS {name}")
            op.execute(f"CREATE INDEX CONCURRENTLY {name} ON {definition}")
