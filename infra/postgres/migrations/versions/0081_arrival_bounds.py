"""
The earliest arrival of a pending event or a late refund, and when a hold's release was last allowed.

The index is built first and outside the transaction: after a failure the whole migration can run again.
"""

import sqlalchemy as sa
from alembic import op

revision = "0081"
down_revision = "0080"


def upgrade() -> None:
    with op.get_context().autocommit_block():
        op.execute("DROP INDEX CONCURRENTLY IF EXISTS holds_refund_period_idx")
        op.execute(
            "CREATE INDEX CONCURRENTLY holds_refund_period_idx ON holds"
            " (refund_days, day_seconds, released_at)"
            " WHERE refund_days IS NOT NULL AND released_at IS NOT NULL"
        )
    op.add_column("holds", sa.Column("allowed_at", sa.DateTime(timezone=True), nullable=True))
    op.add_column("holds", sa.Column("was_blocked", sa.Boolean(), nullable=True))
    op.add_column("pending_events", sa.Column("arrived_after", sa.DateTime(timezone=True), nullable=True))
    op.add_column("claims", sa.Column("arrived_after", sa.DateTime(timezone=True), nullable=True))
