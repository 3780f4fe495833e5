"""An index that finds a period's parts that were restored after their release."""

from alembic import op

revision = "0123"
down_revision = "0122"


def upgrade() -> None:
    with op.get_context().autocommit_block():
        op.execute("DROP INDEX CONCURRENTLY IF EXISTS taken_parts_released_idx")
        op.execute(
            "CREATE INDEX CONCURRENTLY taken_parts_released_idx ON taken_parts (returned_at)"
            " WHERE released_minor IS NOT NULL"
        )
