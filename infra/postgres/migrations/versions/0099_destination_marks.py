"""Mark the destinations that operators refused or registered, and those that the bank reported closed."""

from alembic import op

revision = "0099"
down_revision = "0098"


def upgrade() -> None:
    op.execute("""
        ALTER TABLE destinations ADD COLUMN IF NOT EXISTS refused_payout_id uuid,
        ADD COLUMN IF NOT EXISTS closed_at timestamptz,
        ADD COLUMN IF NOT EXISTS is_by_operators boolean NOT NULL DEFAULT false
    """)
