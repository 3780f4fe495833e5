"""Validate the check that renewed periods have widened, without blocking writes."""

from alembic import op

revision = "0185"
down_revision = "0184"


def upgrade() -> None:
    with op.get_context().autocommit_block():
        op.execute("ALTER TABLE holds VALIDATE CONSTRAINT holds_release_at_check")
