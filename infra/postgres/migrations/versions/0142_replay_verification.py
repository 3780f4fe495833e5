"""What a replay has not reproduced, and the time before which it need not read the stream."""

from alembic import op

revision = "0142"
down_revision = "0141"

_STATEMENTS = (
    """
    ALTER TABLE replays ADD COLUMN IF NOT EXISTS verification jsonb,
    ADD COLUMN IF NOT EXISTS taken_transfer_ids text[]
    """,
    "ALTER TABLE high_water_marks ADD COLUMN IF NOT EXISTS processed_until timestamptz",
    "ALTER TABLE forgotten ADD COLUMN IF NOT EXISTS processed_until timestamptz",
)


def upgrade() -> None:
    # Each commits by itself and can be repeated, so no table stays locked while another is awaited.
    with op.get_context().autocommit_block():
        for statement in _STATEMENTS:
            op.execute(statement)
