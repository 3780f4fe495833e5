"""The process that holds a consumer's lease."""

import sqlalchemy as sa
from alembic import op

revision = "0080"
down_revision = "0079"


def upgrade() -> None:
    op.add_column("consumer_leases", sa.Column("holder", sa.Text(), nullable=True))
