"""When a stored statement begins, which tells the parts of a day from an export of all of it."""

from alembic import op

revision = "0160"
down_revision = "0159"


def upgrade() -> None:
    # In the bank's time zone; null if the statement does not say.
    op.execute("ALTER TABLE connector.statements ADD COLUMN starts_at timestamp")
