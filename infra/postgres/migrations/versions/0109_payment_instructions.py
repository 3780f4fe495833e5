"""Mark the accounts that buyers are asked to pay into, with their holder and bank."""

from alembic import op

revision = "0109"
down_revision = "0108"


def upgrade() -> None:
    for table in ("bank_accounts", "collection_accounts"):
        op.execute(f"""
            ALTER TABLE {table} ADD COLUMN IF NOT EXISTS receives_currency text,
            ADD COLUMN IF NOT EXISTS holder text,
            ADD COLUMN IF NOT EXISTS bic text,
            ADD COLUMN IF NOT EXISTS bank_code text
        """)
