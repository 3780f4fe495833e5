"""Operators' corrections of bank refunds."""

from alembic import op

revision = "0188"
down_revision = "0187"


def upgrade() -> None:
    op.execute("ALTER TABLE refunds ADD COLUMN correction_stage text")
    op.execute("ALTER TABLE refund_parts ADD COLUMN corrected_minor bigint")
