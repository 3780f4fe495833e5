"""The connector records which accounts it can pay, and the seller page reads that."""

from alembic import op

revision = "0112"
down_revision = "0111"


def upgrade() -> None:
    op.execute("ALTER TABLE connector.journal ADD COLUMN reach jsonb, ADD COLUMN reach_at timestamptz")
    # A running connector renews the time, so the reach of one that was replaced lapses.
    op.execute("""
        CREATE VIEW bank_reach AS
        SELECT reach FROM connector.journal WHERE reach_at > statement_timestamp() - interval '1 day'
    """)
