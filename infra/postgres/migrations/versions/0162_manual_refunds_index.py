"""Index the refunds that operators have settled by hand, without blocking writes."""

from alembic import op

revision = "0162"
down_revision = "0161"

_NAME = "operator_actions_manual_refunds_idx"


def upgrade() -> None:
    with op.get_context().autocommit_block():
        op.execute(f"DROP INDEX CONCURRENTLY IF EXISTS {_NAME}")
        op.execute(
            f"CREATE INDEX CONCURRENTLY {_NAME} ON operator_actions (acted_at)"
            " WHERE action = 'refund_settled_by_hand'"
        )
