"""The deposit that each shop lacked at the last overdue scan."""

from alembic import op

revision = "0103"
down_revision = "0102"


def upgrade() -> None:
    op.execute("""
        CREATE TABLE needed_deposits (
            shop_id text NOT NULL,
            currency text NOT NULL,
            amount_minor numeric(38, 0) NOT NULL,
            CONSTRAINT needed_deposits_pkey PRIMARY KEY (shop_id, currency)
        )
    """)
