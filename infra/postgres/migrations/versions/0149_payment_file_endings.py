"""Payment files that wait in `out`, and operators' decisions about payments and debits."""

from alembic import op

revision = "0149"
down_revision = "0148"


def upgrade() -> None:
    op.execute("ALTER TABLE connector.payment_files ADD COLUMN waits_in_out_as text")
