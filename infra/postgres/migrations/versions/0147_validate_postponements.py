"""Validate the check that postponed deliveries have widened, without blocking writes."""

from alembic import op

revision = "0147"
down_revision = "0146"


def upgrade() -> None:
    op.execute("ALTER TABLE holds VALIDATE CONSTRAINT holds_release_at_check")
