"""Validate the checks that 0137 added, without blocking writes."""

from alembic import op

revision = "0138"
down_revision = "0137"


def upgrade() -> None:
    op.execute("ALTER TABLE sellers VALIDATE CONSTRAINT sellers_passkey_check")
    op.execute("ALTER TABLE password_attempts VALIDATE CONSTRAINT password_attempts_purpose_check")
