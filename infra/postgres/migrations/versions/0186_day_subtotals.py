"""The postings' sums by day. They begin empty, and the relay catches up after `migrate --finalize`."""

from alembic import op

revision = "0186"
down_revision = "0185"


def upgrade() -> None:
    op.execute("""
        CREATE TABLE day_subtotals (
            day date NOT NULL,
            shop_id text NOT NULL,
            currency text NOT NULL,
            kind text NOT NULL,
            debit text NOT NULL,
            credit text NOT NULL,
            postings bigint NOT NULL,
            total_minor numeric(38, 0) NOT NULL,
            CONSTRAINT day_subtotals_pkey PRIMARY KEY (day, shop_id, currency, kind, debit, credit)
        )
    """)
    op.execute("ALTER TABLE seal ADD COLUMN day_horizon xid8 NOT NULL DEFAULT '0'")
