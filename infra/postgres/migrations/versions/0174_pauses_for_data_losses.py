"""Record that a pause of releases is for a data loss."""

from alembic import op

revision = "0174"
down_revision = "0173"


def upgrade() -> None:
    op.execute("ALTER TABLE release_pauses ADD COLUMN data_loss_at timestamptz")
