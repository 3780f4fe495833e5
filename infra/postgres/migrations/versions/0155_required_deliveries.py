"""Holds that are not released without a delivery."""

import sqlalchemy as sa
from alembic import op

revision = "0155"
down_revision = "0154"


def upgrade() -> None:
    op.add_column("holds", sa.Column("requires_delivery", sa.Boolean(), nullable=True))
