"""The part of a cart's card loss that waits for its sellers' names, and the decisions that end the wait."""

from alembic import op

revision = "0183"
down_revision = "0182"


def upgrade() -> None:
    op.execute("ALTER TABLE payments ADD COLUMN undivided_minor bigint")
    op.execute("ALTER TABLE losses ADD COLUMN is_shared boolean")
    op.execute("""
        ALTER TABLE unnamed_losses
            ADD COLUMN reported_minor bigint[],
            ADD COLUMN waited_since timestamptz,
            ADD COLUMN waited_until timestamptz
    """)
