"""The payment file that an unexplained debit names, and resends with a fresh execution day."""

from alembic import op

revision = "0165"
down_revision = "0164"


def upgrade() -> None:
    # Of a debit that names a payment file, but whose amount does not say which of its payments it paid.
    op.execute("ALTER TABLE connector.lines ADD COLUMN named_file text")
    # Whether the waiting `resolution` lets the next take give the file a fresh execution day.
    op.execute("ALTER TABLE connector.payment_files ADD COLUMN renews_day boolean NOT NULL DEFAULT false")
