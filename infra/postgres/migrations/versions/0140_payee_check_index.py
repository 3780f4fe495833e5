"""An index of the recalled payments whose payee is not verified."""

from alembic import op

revision = "0140"
down_revision = "0139"


def upgrade() -> None:
    with op.get_context().autocommit_block():
        op.execute("DROP INDEX CONCURRENTLY IF EXISTS connector.transfers_payee_check_idx")
        op.execute("""
            CREATE INDEX CONCURRENTLY transfers_payee_check_idx ON connector.transfers (end_to_end_id)
            WHERE payee_check IN ('due', 'differs')
        """)
