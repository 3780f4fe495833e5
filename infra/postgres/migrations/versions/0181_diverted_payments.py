"""Record which debits to another account pause payouts. Those that are already stored stay to-do items."""

from alembic import op

revision = "0181"
down_revision = "0180"


def upgrade() -> None:
    op.execute("""
        ALTER TABLE connector.payee_mismatches
        ADD COLUMN is_other_iban boolean NOT NULL DEFAULT false,
        ADD COLUMN paused_at timestamptz
    """)
