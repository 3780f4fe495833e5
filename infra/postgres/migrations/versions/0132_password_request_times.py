"""When a password request can first have arrived, and when a replayed one was signed."""

from alembic import op

revision = "0132"
down_revision = "0131"


def upgrade() -> None:
    op.execute(
        "ALTER TABLE password_attempts"
        " ADD COLUMN arrived_after timestamptz, ADD COLUMN first_signed_at timestamptz"
    )
