"""Index the proposals to refund by their order, without blocking writes."""

from alembic import op

revision = "0175"
down_revision = "0174"

_NAME = "proposals_refunds_idx"


def upgrade() -> None:
    with op.get_context().autocommit_block():
        op.execute(f"DROP INDEX CONCURRENTLY IF EXISTS {_NAME}")
        op.execute(
            f"CREATE INDEX CONCURRENTLY {_NAME} ON proposals ((effect #>> '{{0,details,order}}'))"
            " WHERE command IN ('refund request', 'dispute resolve', 'recover adopt refund')"
        )
