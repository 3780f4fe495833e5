"""The connector keeps a payer's masked account for approvers; only it can decrypt the whole one."""

from alembic import op

revision = "0115"
down_revision = "0114"


def upgrade() -> None:
    op.execute("ALTER TABLE connector.lines ADD COLUMN payer_masked text")
