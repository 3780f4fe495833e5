"""When a stored statement ends, and refused files that two operators want read anyway."""

from alembic import op

revision = "0179"
down_revision = "0178"


def upgrade() -> None:
    # In the bank's time zone; null if the statement does not say.
    op.execute("ALTER TABLE connector.statements ADD COLUMN ends_at timestamp")
    op.execute("ALTER TABLE connector.received_files ADD COLUMN reads_anyway boolean NOT NULL DEFAULT false")
