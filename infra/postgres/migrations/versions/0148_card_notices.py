"""Notices of card refunds and disputes, the cases that follow from them, and their freezes."""

import sqlalchemy as sa
from alembic import op
from sqlalchemy.dialects import postgresql

revision = "0148"
down_revision = "0147"


def upgrade() -> None:
    op.create_table(
        "card_notices",
        sa.Column("notice_key", sa.Uuid(), nullable=False),
        sa.Column("shop_id", sa.Text(), nullable=False),
        sa.Column("event_id", sa.Text(), nullable=False),
        sa.Column("content_hash", sa.LargeBinary(), nullable=False),
        sa.Column("provider", sa.Text(), nullable=False),
        sa.Column("provider_reference", sa.Text(), nullable=False),
        sa.Column("case_id", sa.Text(), nullable=False),
        sa.Column("kind", sa.Text(), nullable=False),
        sa.Column("outcome", sa.Text(), nullable=False),
        sa.Column("amount_minor", sa.BigInteger(), nullable=False),
        sa.Column("currency", sa.Text(), nullable=False),
        sa.Column("occurred_at", sa.DateTime(timezone=True), nullable=False),
        sa.Column("shares", postgresql.JSON(), nullable=True),
        sa.Column("key_id", sa.Uuid(), nullable=True),
        sa.Column("sent_at", sa.DateTime(timezone=True), nullable=False),
        sa.Column("received_at", sa.DateTime(timezone=True), nullable=False),
        sa.Column("order_id", sa.Text(), nullable=True),
        sa.Column("applied_at", sa.DateTime(timezone=True), nullable=True),
        sa.CheckConstraint("kind IN ('refund', 'inquiry', 'dispute')", name=op.f("card_notices_kind_check")),
        sa.CheckConstraint(
            "outcome IN ('open', 'ended', 'lost', 'won', 'refunded', 'failed')",
            name=op.f("card_notices_outcome_check"),
        ),
        sa.CheckConstraint(
            "applied_at IS NULL OR order_id IS NOT NULL", name=op.f("card_notices_applied_check")
        ),
        sa.PrimaryKeyConstraint("notice_key", name=op.f("card_notices_pkey")),
    )
    op.create_index("card_notices_of_payment_idx", "card_notices", ["provider", "provider_reference"])
    op.create_index("card_notices_of_order_idx", "card_notices", ["shop_id", "order_id"])
    op.create_index(
        "card_notices_early_idx",
        "card_notices",
        ["received_at"],
        postgresql_where=sa.text("order_id IS NULL"),
    )
    op.create_index(
        "card_notices_waiting_idx",
        "card_notices",
        ["shop_id"],
        postgresql_where=sa.text("order_id IS NOT NULL AND applied_at IS NULL"),
    )
    op.add_column("disputes", sa.Column("case_id", sa.Text(), nullable=True))
    op.add_column("disputes", sa.Column("awaits_line_since", sa.DateTime(timezone=True), nullable=True))
    op.add_column("disputes", sa.Column("checked_at", sa.DateTime(timezone=True), nullable=True))
    op.add_column("losses", sa.Column("card_case", postgresql.JSONB(), nullable=True))
    op.add_column("losses", sa.Column("booked_card_case", postgresql.JSONB(), nullable=True))
