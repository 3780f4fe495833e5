"""The relay's count of the events that wait in inbound queues."""

import sqlalchemy as sa
from alembic import op

revision = "0169"
down_revision = "0168"


def upgrade() -> None:
    op.create_table(
        "queue_backlogs",
        sa.Column("queue", sa.Text(), nullable=False),
        sa.Column("events", sa.BigInteger(), nullable=False),
        sa.Column("oldest_at", sa.DateTime(timezone=True), nullable=True),
        sa.Column("expires_at", sa.DateTime(timezone=True), nullable=False),
        sa.PrimaryKeyConstraint("queue", name=op.f("queue_backlogs_pkey")),
        prefixes=["UNLOGGED"],
    )
