"""Leave booked debits out of the index of open reversals. `bank_debits_lying_idx` serves meanwhile."""

from alembic import op

revision = "0125"
down_revision = "0124"


def upgrade() -> None:
    with op.get_context().autocommit_block():
        op.execute("DROP INDEX CONCURRENTLY IF EXISTS bank_debits_reversals_idx")
        op.execute("""
            CREATE INDEX CONCURRENTLY bank_debits_reversals_idx ON bank_debits (received_at)
            WHERE credit_id IS NULL AND booked_as IS NULL AND coalesce(kind, 'reversal') = 'reversal'
              AND NOT takes_nothing
        """)
