"""When the last successful check of the API ended, so that a slow answer counts as no failure."""

from alembic import op

revision = "0168"
down_revision = "0167"


def upgrade() -> None:
    op.execute("ALTER TABLE api_check ADD COLUMN passed_at timestamptz")
