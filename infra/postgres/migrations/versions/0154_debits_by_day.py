"""The connector's debits by booking day, so that a recovery reads only those since the loss."""

from alembic import op

revision = "0154"
down_revision = "0153"


def upgrade() -> None:
    with op.get_context().autocommit_block():
        op.execute("DROP INDEX CONCURRENTLY IF EXISTS connector.lines_debits_idx")
        op.execute(
            "CREATE INDEX CONCURRENTLY lines_debits_idx ON connector.lines (booked_on) WHERE NOT is_credit"
        )
