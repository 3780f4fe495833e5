"""What card disputes direct to their sellers, and since when."""

import sqlalchemy as sa
from alembic import op

revision = "0120"
down_revision = "0119"


def upgrade() -> None:
    op.add_column("losses", sa.Column("dispute_shares", sa.JSON(), nullable=True))
    op.add_column("losses", sa.Column("booked_dispute_shares", sa.JSON(), nullable=True))
    op.add_column("deployment", sa.Column("disputes_direct_since", sa.DateTime(timezone=True), nullable=True))
