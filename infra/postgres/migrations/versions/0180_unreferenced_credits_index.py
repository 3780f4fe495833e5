"""Credits without a reference by amount, so that a reversal finds the one with its text."""

from alembic import op

revision = "0180"
down_revision = "0179"


def upgrade() -> None:
    with op.get_context().autocommit_block():
        op.execute("DROP INDEX CONCURRENTLY IF EXISTS connector.lines_unreferenced_idx")
        op.execute(
            "CREATE INDEX CONCURRENTLY lines_unreferenced_idx ON connector.lines (amount_minor)"
            " WHERE is_credit AND data ->> 'bank_reference' !~ '^[^ ]*[0-9][^ ]*$'"
        )
