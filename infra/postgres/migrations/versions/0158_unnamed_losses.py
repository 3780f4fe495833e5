"""Card losses that name no seller: the cases that ask for one, their freezes, and operators' to-do items."""

import sqlalchemy as sa
from alembic import op

revision = "0158"
down_revision = "0157"


def upgrade() -> None:
    op.add_column("losses", sa.Column("asks_for_sellers", sa.Boolean(), nullable=True))
    op.add_column("disputes", sa.Column("awaits_sellers", sa.Boolean(), nullable=True))
    op.create_table(
        "unnamed_losses",
        sa.Column("payment_id", sa.Uuid(), nullable=False),
        sa.Column("amount_minor", sa.BigInteger(), nullable=False),
        sa.Column("dismissed_minor", sa.BigInteger(), nullable=False, server_default="0"),
        sa.Column("case_id", sa.Text(), nullable=True),
        sa.Column("listed_at", sa.DateTime(timezone=True), nullable=False),
        sa.PrimaryKeyConstraint("payment_id", name=op.f("unnamed_losses_pkey")),
    )
    op.create_index(
        "unnamed_losses_open_idx",
        "unnamed_losses",
        ["listed_at"],
        postgresql_where=sa.text("amount_minor > dismissed_minor"),
    )
