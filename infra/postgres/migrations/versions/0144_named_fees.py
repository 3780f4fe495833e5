"""Let a refund name the commission that the shop returns with it."""

from alembic import op

revision = "0144"
down_revision = "0143"


def upgrade() -> None:
    op.execute("ALTER TABLE holds ADD COLUMN named_minor bigint, ADD COLUMN named_fee_minor bigint")
    op.execute("ALTER TABLE refund_parts ADD COLUMN named_fee_minor bigint, ADD COLUMN place integer")
    op.execute("ALTER TABLE claims ADD COLUMN restored_fee_minor bigint")
