"""The index of settlement lines that cancel out. One that failed half-way is built again."""

from alembic import op

revision = "0102"
down_revision = "0101"


def upgrade() -> None:
    with op.get_context().autocommit_block():
        op.execute("DROP INDEX CONCURRENTLY IF EXISTS settlement_lines_cancelled_idx")
        op.execute("""
            CREATE INDEX CONCURRENTLY settlement_lines_cancelled_idx
            ON settlement_lines (provider, order_reference) WHERE cancels_out
        """)
