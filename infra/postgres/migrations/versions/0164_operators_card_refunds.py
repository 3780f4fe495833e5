"""Operators' card refunds by time, so that the to-do list reads only the recent ones."""

from alembic import op

revision = "0164"
down_revision = "0163"


def upgrade() -> None:
    with op.get_context().autocommit_block():
        op.execute("DROP INDEX CONCURRENTLY IF EXISTS operator_actions_card_refunds_idx")
        op.execute(
            "CREATE INDEX CONCURRENTLY operator_actions_card_refunds_idx ON operator_actions (acted_at)"
            " WHERE details ->> 'provider_total' IS NOT NULL"
        )
