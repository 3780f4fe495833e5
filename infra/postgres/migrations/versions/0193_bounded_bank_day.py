"""Index transfers' postings by account, and delayed entries and statements, without blocking writes."""

from alembic import op

revision = "0193"
down_revision = "0192"

_IS_DELAYED = """
    abs(CAST(received_at AT TIME ZONE 'UTC' AS date) - CAST(booked_at AT TIME ZONE 'UTC' AS date)) >= 40"""
_INDEXES = {
    "bank_credits_delayed_idx": f"bank_credits (credit_id) WHERE {_IS_DELAYED}",
    "bank_debits_delayed_idx": f"bank_debits (debit_id) WHERE {_IS_DELAYED}",
    "bank_statements_late_idx": """bank_statements (bank_id)
        WHERE closed_at IS NULL OR CAST(closed_at AT TIME ZONE 'UTC' AS date) - last_day >= 40""",
    "postings_ahead_of_entry_idx": """postings (account, booked_at)
        WHERE 'bank_cash' IN (debit, credit) AND kind NOT IN (
            'payment_funded', 'credit_suspended', 'credit_claimed', 'credit_taken_back', 'debit_explained')""",
}


def upgrade() -> None:
    with op.get_context().autocommit_block():
        for name, definition in _INDEXES.items():
            op.execute(f"DROP INDEX CONCURRENTLY IF EXISTS {name}")
            op.execute(f"CREATE INDEX CONCURRENTLY {name} ON {definition}")
        op.execute("DROP INDEX CONCURRENTLY IF EXISTS postings_before_entry_idx")
