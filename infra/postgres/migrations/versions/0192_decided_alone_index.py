"""Validate the two widened checks, and index each operator's decisions without an approver."""

from alembic import op

revision = "0192"
down_revision = "0191"


def upgrade() -> None:
    with op.get_context().autocommit_block():
        op.execute("ALTER TABLE bounds VALIDATE CONSTRAINT bounds_kind_check")
        op.execute("ALTER TABLE proposals VALIDATE CONSTRAINT proposals_content_check")
        op.execute("DROP INDEX CONCURRENTLY IF EXISTS operator_actions_decided_alone_idx")
        op.execute(
            "CREATE INDEX CONCURRENTLY operator_actions_decided_alone_idx"
            " ON operator_actions (operator, acted_at) WHERE details ->> 'limit_used' IS NOT NULL"
        )
