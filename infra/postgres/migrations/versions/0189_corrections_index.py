"""Index the proposals to correct a refund, without blocking writes."""

from alembic import op

revision = "0189"
down_revision = "0188"

_NAME = "proposals_corrections_idx"


def upgrade() -> None:
    with op.get_context().autocommit_block():
        op.execute(f"DROP INDEX CONCURRENTLY IF EXISTS {_NAME}")
        op.execute(
            f"CREATE INDEX CONCURRENTLY {_NAME} ON proposals ((effect #>> '{{0,details,refund_key}}'))"
            " WHERE command = 'refund correct'"
        )
