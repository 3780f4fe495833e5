"""Withdrawals that are set aside after a data loss. An index that failed half-way is built again."""

from alembic import op

revision = "0118"
down_revision = "0117"

_INDEX = """
    CREATE INDEX CONCURRENTLY withdrawals_in_recovery_idx ON withdrawals (shop_id, seller_id)
    WHERE state = 'checking' AND recovery_state IS NOT NULL
"""


def upgrade() -> None:
    op.execute("ALTER TABLE withdrawals ADD COLUMN IF NOT EXISTS recovery_state text")
    with op.get_context().autocommit_block():
        op.execute("DROP INDEX CONCURRENTLY IF EXISTS withdrawals_in_recovery_idx")
        op.execute(_INDEX)
