"""An index of each seller's requests other than withdrawals, for the console."""

from alembic import op

revision = "0135"
down_revision = "0134"


def upgrade() -> None:
    with op.get_context().autocommit_block():
        op.execute("DROP INDEX CONCURRENTLY IF EXISTS password_attempts_of_seller_idx")
        op.execute("""
            CREATE INDEX CONCURRENTLY password_attempts_of_seller_idx
            ON password_attempts (shop_id, seller_id, requested_at) WHERE purpose <> 'withdrawal'
        """)
