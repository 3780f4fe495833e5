"""
API keys, and the index of the HTTP API's feed.

The index is built first and outside the transaction: after a failure the whole migration can run again.
"""

import sqlalchemy as sa
from alembic import op

revision = "0083"
down_revision = "0082"


def upgrade() -> None:
    with op.get_context().autocommit_block():
        op.execute("DROP INDEX CONCURRENTLY IF EXISTS events_feed_idx")
        op.execute(
            "CREATE INDEX CONCURRENTLY events_feed_idx ON events"
            " (shop_id, COALESCE(xact, '0'::xid8), event_id)"
        )
    op.add_column(
        "sender_keys", sa.Column("is_bearer", sa.Boolean(), nullable=False, server_default=sa.text("false"))
    )
