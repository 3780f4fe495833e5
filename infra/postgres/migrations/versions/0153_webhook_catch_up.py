"""Since when a webhook has been failing, and how often a success may still bring its retry forward."""

from alembic import op

revision = "0153"
down_revision = "0152"


def upgrade() -> None:
    op.execute("""
        ALTER TABLE webhook_deliveries
            ADD COLUMN IF NOT EXISTS first_failed_at timestamptz,
            ADD COLUMN IF NOT EXISTS catch_ups_left integer NOT NULL DEFAULT 5
    """)
    with op.get_context().autocommit_block():
        op.execute("DROP INDEX CONCURRENTLY IF EXISTS webhook_deliveries_catch_up_idx")
        op.execute("""
            CREATE INDEX CONCURRENTLY webhook_deliveries_catch_up_idx
            ON webhook_deliveries (shop_id, next_attempt_at)
            WHERE ended_at IS NULL AND attempts > 0 AND catch_ups_left > 0
        """)
