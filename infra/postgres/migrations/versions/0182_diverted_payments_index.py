"""Index the debits to another account that have yet to pause payouts, without blocking writes."""

from alembic import op

revision = "0182"
down_revision = "0181"

_NAME = "payee_mismatches_due_idx"


def upgrade() -> None:
    with op.get_context().autocommit_block():
        op.execute(f"DROP INDEX CONCURRENTLY IF EXISTS connector.{_NAME}")
        op.execute(
            f"CREATE INDEX CONCURRENTLY {_NAME} ON connector.payee_mismatches (found_at)"
            " WHERE is_other_iban AND paused_at IS NULL"
        )
