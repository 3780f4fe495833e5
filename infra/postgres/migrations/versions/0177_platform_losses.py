"""The count of a shop's losses, and how many of them the last check of its payout has seen."""

from alembic import op

revision = "0177"
down_revision = "0176"


def upgrade() -> None:
    op.execute("""
        CREATE TABLE platform_losses (
            shop_id text NOT NULL,
            currency text NOT NULL,
            bookings bigint NOT NULL,
            CONSTRAINT platform_losses_pkey PRIMARY KEY (shop_id, currency)
        )
    """)
    op.execute("ALTER TABLE transfers ADD COLUMN losses_checked bigint")
